"""Knows which configuration the HAProxy worker runs. No other module keeps track of that.

Every configuration that gossip-lb writes contains its own digest, and the worker reports that digest. A
matching digest is not proof, because a file that an operator has edited keeps its digest line. So a worker is
*trusted* to run a configuration only in these cases:

- gossip-lb reloaded HAProxy with that configuration, or updated the worker to it through the Runtime API.
- The worker started after haproxy.cfg last changed, and haproxy.cfg has that content.

The trusted worker is stored in ``.lb.worker``, and the last configuration that worked in ``.lb.good``. So a
restart of gossip-lb needs no reload. ``.lb.worker`` has these fields, in which a *hash* covers a whole file,
and so changes with an operator's edit:

- `content`: the hash of the configuration that the worker runs.
- `coming`: the hash of the configuration that a runtime update or a certificate renewal is applying.
- `retired`: the removed servers that have not been deleted from the worker yet.
"""

import logging
from collections.abc import Collection
from enum import Enum, auto
from typing import NamedTuple

import trio
from msgspec import Struct

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.files.config_file import ConfigFile, content_hash
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_record import first_worker_has_read, has_read
from lb.policy.view import ServerName, WorkerIdentity
from lb.state_files.directory import SwapError

log = logging.getLogger("lb.deploy.deployer")  # users may filter their logs by this name

MAX_RECENT = 4
"""Recent versions of haproxy.cfg that are remembered. Another process may have reloaded HAProxy with any."""
SHORT_DIGEST = 12


class MismatchKind(Enum):
    """How a worker differs from a configuration."""

    NO_RESPONSE = auto()
    SLOW_RESPONSE = auto()  # the worker is alive, but too slow for a comparison
    DIGEST = auto()
    UNTRUSTED = auto()
    SERVERS = auto()  # the worker did run the configuration, and its servers have been changed since


class Mismatch(Struct, frozen=True):
    """Why the worker is not known to run a configuration."""

    kind: MismatchKind
    description: str


class WorkerConfig(NamedTuple):
    """The configuration whose digest a worker reports, and whether the worker is trusted to run it."""

    config: ParsedConfig
    is_trusted: bool


class RunningConfig:
    """Identifies the configuration of the worker behind `haproxy`, which reads `file`.

    A worker may run any recent version of haproxy.cfg, or ``.lb.good``. Only ``.lb.worker`` grants trust.

    Attributes:
        current: the last configuration that a worker was seen to run, or None if none is known yet.
            `save_as_good` sets it, and `restore_current` takes it over from the previous run.
    """

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self.current: ParsedConfig | None = None
        self._file = file
        self._haproxy = haproxy
        self._store = store
        self._recent: list[ParsedConfig] = []  # most recently used first
        self._broken: WorkerIdentity | None = None  # a worker in which a runtime update failed

    async def parse(self, content: bytes, *known: ParsedConfig) -> ParsedConfig:
        """Return `content` parsed. If one of `known` or a recent configuration has it, return that one."""
        for config in (*known, self.current, *self._recent):
            if config is not None and config.content == content:
                return config
        return await trio.to_thread.run_sync(parse_config, content)

    def remember(self, config: ParsedConfig) -> None:
        """Keep `config` among the recent configurations, because a worker runs it or may load it."""
        others = [each for each in self._recent if each.content != config.content]
        self._recent = [config, *others][:MAX_RECENT]

    async def snapshot(self, desired: ParsedConfig, backends: Collection[str] | None = None) -> ServerTable:
        """Query the worker, for a comparison with `desired` or with any recent configuration.

        `lb.haproxy.api.server_table` explains `backends`.

        Raises:
            HAProxyError: the worker does not respond.
        """
        runtime = self._haproxy.runtime
        if backends is None:
            await runtime.identity()  # notices a hung worker sooner, because the table has a long timeout
        variables = {config.digest_variable for config in (desired, *self._recent)}
        return await runtime.table(backends, sorted(variables))

    async def verify(self, config: ParsedConfig, table: ServerTable) -> Mismatch | None:
        """Try to `establish_trust` that the worker of `table` runs `config`. Return what differs, or None."""
        if config.digest is not None and not _shows(table, config):
            shown = table.digest(config.digest_variable) or "none"
            description = f"it shows digest {shown[:SHORT_DIGEST]} instead of {config.digest[:SHORT_DIGEST]}"
            return Mismatch(MismatchKind.DIGEST, description)
        if table.worker == self._broken:
            return Mismatch(MismatchKind.UNTRUSTED, "a change of its servers did not complete")
        if not await self.establish_trust(config.content, table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "haproxy was reloaded or started by another process")
        difference = await self._haproxy.compare(config, table, await self.retired())
        return Mismatch(MismatchKind.SERVERS, difference) if difference else None

    async def retired(self) -> frozenset[ServerName]:
        """Return the servers that the worker may still have, although its configuration lacks them."""
        return frozenset((await self._store.read()).retired)

    async def track_worker(self, table: ServerTable) -> WorkerConfig | None:
        """Find the configuration whose digest `table` has, keep it among the recent ones, and return it.

        Return None if no recent configuration has that digest, or if only a reload can repair the worker.
        """
        if table.worker == self._broken:
            return None
        known = (*self._recent, await self.read_good())
        # An operator's edit has the digest of the file that it began as, so there may be several.
        shown = [config for config in known if config is not None and _shows(table, config)]
        for config in shown:
            if await self.establish_trust(config.content, table.worker):
                self.remember(config)
                return WorkerConfig(config, is_trusted=True)
        if not shown:
            return None
        self.remember(shown[0])
        return WorkerConfig(shown[0], is_trusted=False)

    async def establish_trust(self, content: bytes, worker: WorkerIdentity | None) -> bool:
        """Record that `worker` runs `content` if its start time proves that. Return whether it is trusted."""
        if worker is None or worker == self._broken:
            return False
        if (await self._store.read()).trusts(worker, content):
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

    def distrust(self, worker: WorkerIdentity) -> None:
        """Record that the servers of `worker` are in an unknown state until HAProxy is reloaded."""
        self._broken = worker

    async def read_good(self) -> ParsedConfig | None:
        """Return the stored configuration that a worker was last seen to run, even by a previous run."""
        content = await trio.to_thread.run_sync(self._file.read_good)
        return await self.parse(content) if content else None

    async def restore_current(self) -> None:
        """At a start, assume that the worker runs the stored configuration, until a comparison says more."""
        good = await self.read_good()
        self.current = self.current or good

    async def save_as_good(self, config: ParsedConfig) -> None:
        """Store the configuration that the worker runs, for a rollback and for the next start."""
        self.current = config
        # Hiding a password must not lock HAProxy out, and HAProxy's user is known only while it runs.
        await trio.to_thread.run_sync(self._file.passwords.hide_in_target)
        try:
            await trio.to_thread.run_sync(self._file.save_good, config.content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})


def _shows(table: ServerTable, config: ParsedConfig) -> bool:
    """Return whether the worker of `table` reports the digest of `config`."""
    return config.digest is not None and config.digest == table.digest(config.digest_variable)
