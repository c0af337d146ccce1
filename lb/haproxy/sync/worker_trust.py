"""Decides whether the HAProxy worker certainly runs a configuration, byte for byte.

The digest that a worker reports is not proof, because a file that an operator has edited keeps its digest
line. So a worker is *trusted* to run a configuration only in these cases:

- gossip-lb reloaded HAProxy with that configuration, or updated the worker to it through the Runtime API.
- The worker started after haproxy.cfg last changed, and haproxy.cfg has that content.

The trusted worker is stored in ``.lb.worker``, so a restart of gossip-lb needs no reload. That record has two
hashes, and the worker is trusted with either. Unlike the digest line, a hash changes with any edit.

- `content` is the hash of the configuration that the worker runs.
- `coming` is the hash of the configuration that is being applied without a reload. `begin_update` and
  `begin_renewal` set it, and `finish_update` moves it to `content`.
"""

import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.files.config_file import ConfigFile, content_hash
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_record import first_worker_has_read, has_read
from lb.policy.view import WorkerIdentity


class WorkerTrust:
    """Records the configuration with which the worker behind `haproxy` is trusted."""

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self._file = file
        self._haproxy = haproxy
        self._store = store
        self._broken: WorkerIdentity | None = None

    def is_broken(self, worker: WorkerIdentity) -> bool:
        """Return whether a runtime update has failed in `worker`. Only a reload repairs that."""
        return worker == self._broken

    async def is_trusted(self, content: bytes, worker: WorkerIdentity | None) -> bool:
        """Return whether `worker` is already known to run `content`."""
        return (await self._store.read()).trusts(worker, content)

    async def establish(self, content: bytes, worker: WorkerIdentity | None) -> bool:
        """Record that `worker` runs `content` if its start time proves that. Return whether it is trusted."""
        if worker is None or self.is_broken(worker):
            return False
        if await self.is_trusted(content, worker):
            return True
        if await self._started_from_file(content, worker):
            await self.record_start(worker, content)
            return True
        return False

    async def _started_from_file(self, content: bytes, worker: WorkerIdentity) -> bool:
        if await trio.to_thread.run_sync(has_read, worker, content, self._file):
            return True
        # The start of the first worker is known more precisely: it is the start of the master.
        processes = await self._haproxy.processes()
        if processes is None or processes.reloads or processes.worker != worker.pid:
            return False
        return await trio.to_thread.run_sync(first_worker_has_read, processes.master, content, self._file)

    async def record_start(self, worker: WorkerIdentity, content: bytes) -> None:
        """Trust a worker that has loaded `content` from haproxy.cfg."""
        await self._store.update(worker=worker, content=content_hash(content), coming="", retired=())

    async def begin_update(self, content: bytes) -> None:
        """Before servers change, trust the worker with `content` too, so that a crash needs no reload.

        This changes the record only in memory. `AdminStates.changing_servers` writes the record anyway,
        before the update's first command.
        """
        await self._store.stage(coming=content_hash(content))

    async def begin_renewal(self, old: bytes, new: bytes) -> None:
        """Before certificates change, trust the worker with both configurations, and write the record."""
        await self._store.update(content=content_hash(old), coming=content_hash(new))

    async def finish_update(self, config: ParsedConfig) -> None:
        """Make the worker report the digest of `config`, and trust it with that configuration alone.

        Raises:
            HAProxyError: the worker does not respond, or rejects the command.
        """
        await self._haproxy.runtime.set_digest(config.digest_variable, config.digest or "")
        await self._store.update(content=content_hash(config.content), coming="")

    def mark_broken(self, worker: WorkerIdentity) -> None:
        """Record that the servers of `worker` are in an unknown state until HAProxy is reloaded."""
        self._broken = worker
