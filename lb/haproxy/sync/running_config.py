"""Knows which configuration the HAProxy worker runs. No other module keeps track of that.

Every configuration that gossip-lb writes contains its own digest, and the worker reports that digest. A
matching digest is not proof, because a file that an operator has edited keeps its digest line. So a worker is
*trusted* to run a configuration only in these cases:

- gossip-lb reloaded HAProxy with that configuration, or updated the worker to it through the Runtime API.
- The worker started after haproxy.cfg last changed, and haproxy.cfg has that content.

The trusted worker is stored in ``.lb.worker``, and the last configuration that worked in ``.lb.good``. So a
restart of gossip-lb needs no reload.
"""

import logging
from collections import deque
from collections.abc import AsyncGenerator, Collection, Mapping
from contextlib import aclosing
from enum import Enum, auto

import trio
from msgspec import Struct

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.api.server_commands import Version
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parser import digest_variable, embedded_digest
from lb.haproxy.files.config_file import ConfigFile, content_digest
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_record import first_worker_has_read, has_read
from lb.state_files.directory import SwapError

log = logging.getLogger("lb.deploy.deployer")  # the released name

MAX_RECENT = 4
"""Recent versions of haproxy.cfg that are remembered. Another process may have reloaded HAProxy with any."""
SHORT_DIGEST = 12


class WorkerSnapshot(Struct, frozen=True):
    """What the worker reports about itself."""

    table: ServerTable
    version: Version
    digests: Mapping[str, str | None]  # by the name of the variable

    @property
    def identity(self) -> WorkerIdentity:
        """The worker's identity."""
        return self.table.worker

    def shows(self, content: bytes) -> bool:
        """Return whether the worker reports the digest of `content`."""
        digest = embedded_digest(content)
        return digest is not None and digest == self.digests.get(digest_variable(content))


class MismatchKind(Enum):
    """How a worker differs from a configuration."""

    NO_RESPONSE = auto()
    DIGEST = auto()
    UNTRUSTED = auto()
    SERVERS = auto()  # the worker did run the configuration, and its servers have been changed since


class Mismatch(Struct, frozen=True):
    """Why the worker is not known to run a configuration."""

    kind: MismatchKind
    description: str


class RunningConfig:
    """Identifies the configuration of the worker behind `haproxy`, which reads `file`."""

    __slots__ = ("_broken", "_file", "_haproxy", "_recent", "_store")

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self._file = file
        self._haproxy = haproxy
        self._store = store
        self._recent: deque[bytes] = deque(maxlen=MAX_RECENT)  # most recently used first
        self._broken: WorkerIdentity | None = None  # a worker in which a runtime update failed

    def note_file(self, content: bytes | None) -> None:
        """Remember that haproxy.cfg has `content`, which a worker may load from now on."""
        if content:
            if content in self._recent:
                self._recent.remove(content)
            self._recent.appendleft(content)

    async def snapshot(self, desired: bytes, backends: Collection[str] | None = None) -> WorkerSnapshot:
        """Query the worker, for a comparison with `desired` or with any recent configuration.

        `lb.haproxy.api.server_table` explains `backends`.

        Raises:
            HAProxyError: the worker does not respond.
        """
        runtime = self._haproxy.runtime
        if backends is None:
            await runtime.identity()  # notices a hung worker sooner, because the table has a long timeout
        variables = {digest_variable(content) for content in (desired, *self._recent)}
        return WorkerSnapshot(*await runtime.describe(backends, sorted(variables)))

    async def mismatch(self, content: bytes, worker: WorkerSnapshot) -> Mismatch | None:
        """Return None if `worker` is known to run `content`. Content without a digest needs none."""
        expected, shown = embedded_digest(content), worker.digests.get(digest_variable(content))
        if expected is not None and shown != expected:
            description = (
                f"it shows digest {(shown or 'none')[:SHORT_DIGEST]} instead of {expected[:SHORT_DIGEST]}"
            )
            return Mismatch(MismatchKind.DIGEST, description)
        if worker.identity == self._broken:
            return Mismatch(MismatchKind.UNTRUSTED, "a change of its servers did not complete")
        if not await self.is_trusted(content, worker.identity):
            return Mismatch(MismatchKind.UNTRUSTED, "haproxy was reloaded or started by another process")
        difference = await self._haproxy.compare(content, worker.table)
        return Mismatch(MismatchKind.SERVERS, difference) if difference else None

    async def identify(self, worker: WorkerSnapshot) -> tuple[bytes, bool] | None:
        """Return the configuration whose digest `worker` reports, and whether the worker is trusted with it.

        Return None if no recent configuration has that digest, or if only a reload can repair the worker.
        """
        if worker.identity == self._broken:
            return None
        # An operator's edit has the digest of the file that it began as, so there may be several.
        shown: list[bytes] = []
        async with aclosing(self._known_configs()) as known:
            async for content in known:
                if worker.shows(content) and content not in shown:
                    shown.append(content)
                    if await self.is_trusted(content, worker.identity):
                        self.note_file(content)
                        return content, True
        if shown:
            self.note_file(shown[0])
        return (shown[0], False) if shown else None

    async def _known_configs(self) -> AsyncGenerator[bytes, None]:
        """Yield the configurations that a worker may run. The one on the disk is read last, if at all."""
        for content in tuple(self._recent):
            yield content
        if good := await self.last_good():
            yield good

    async def is_trusted(self, content: bytes, worker: WorkerIdentity | None) -> bool:
        """Return whether `worker` is known to have loaded `content`, or to have been updated to it."""
        if worker is None or worker == self._broken:
            return False
        if (await self._store.read()).is_about(worker, content):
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
        await self._store.update(worker=worker, content=content_digest(content), coming="", retired=())

    async def begin_update(self, content: bytes) -> None:
        """Trust the worker with `content` too, so that a crash during the update needs no reload.

        The record is stored by `AdminStates.changing_servers`, which saves one write before the commands.
        """
        await self._store.stage(coming=content_digest(content))

    async def finish_update(self, content: bytes) -> None:
        """Make the worker report the digest of `content`, and trust it with that configuration alone.

        Raises:
            HAProxyError: the worker does not respond, or rejects the command.
        """
        await self._haproxy.runtime.set_digest(digest_variable(content), embedded_digest(content) or "")
        await self._store.update(content=content_digest(content), coming="")

    def distrust(self, worker: WorkerIdentity) -> None:
        """Record that the servers of `worker` are in an unknown state until HAProxy is reloaded."""
        self._broken = worker

    async def last_good(self) -> bytes | None:
        """Return the last configuration that a worker was seen to run."""
        return await trio.to_thread.run_sync(self._file.read_good)

    async def save_as_good(self, content: bytes) -> None:
        """Store the configuration that the worker runs, for a rollback and for the next start."""
        await trio.to_thread.run_sync(self._file.hide_password)  # HAProxy runs, so its user is known
        try:
            await trio.to_thread.run_sync(self._file.save_good, content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})
