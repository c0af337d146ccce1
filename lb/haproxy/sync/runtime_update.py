"""Brings the worker to a new file by commands, without a reload.

The order makes every step safe to be the last one. First a record says what is coming, so that the next life
trusts this worker with the old file, the new one, and anything between; then the servers change; at last the
worker notes the new digest. Whatever goes wrong, a reload of the same file mends it.
"""

import logging
from enum import StrEnum

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.runtime import free_among
from lb.haproxy.api.server_commands import ServerChange
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import digest_variable, embedded_digest, renew_digest
from lb.haproxy.files.config_file import content_digest
from lb.haproxy.sync.change_detector import Custody
from lb.haproxy.sync.server_diff import find_change, with_servers_of

log = logging.getLogger("lb.deploy.runtime_path")


class ChangeError(HAProxyError):
    """Commands did not bring the worker to the new file: it has to be reloaded."""


class Mode(StrEnum):
    """How HAProxy gets other servers."""

    AUTO = "auto"
    RELOAD = "reload"


class Found(Struct, frozen=True):
    """The servers to change, and the file that the worker then runs, or runs already.

    It does not, but has the same servers, if somebody else has reloaded HAProxy, perhaps with an edited file.
    """

    change: ServerChange
    content: bytes
    is_there: bool
    is_certain: bool


class RuntimePath:
    """The commands for one HAProxy; `custody` knows what its worker runs."""

    __slots__ = ("_custody", "_haproxy", "_worker")

    def __init__(self, custody: Custody, haproxy: HAProxy) -> None:
        self._custody = custody
        self._worker = custody.worker
        self._haproxy = haproxy

    async def find(self, wanted: bytes) -> Found | None:
        """Return how far commands can bring the worker on its way to `wanted`, None if not at all."""
        worker = await self._haproxy.identity()
        if worker is None or worker == self._worker.needs_reload:
            return None
        running = await self._custody.running()
        if running is None:
            return None
        try:
            is_certain = not await self._worker.doubt(running)
            present = {row.place.name: row.place for row in await self._haproxy.runtime.servers()}
            version = await self._haproxy.runtime.version()
            for content in (wanted, with_servers_of(wanted, running, version)):
                if (
                    change := find_change(running, content, present, version, is_certain=is_certain)
                ) is not None:
                    is_same = not is_certain or content in (running, renew_digest(running))
                    is_there = change == ServerChange() and is_same and not self._custody.cause
                    return Found(change, content, is_there, is_certain)
        except (ConfigError, HAProxyError):
            pass  # damaged marks, or no answer: a reload mends both
        return None

    async def take(self, found: Found) -> float:
        """Make the worker run the content of `found`; return the seconds it took.

        Raises:
            ChangeError: it does not; no other change is tried until it was reloaded.
        """
        start = trio.current_time()
        worker = await self._haproxy.identity()
        try:
            with trio.CancelScope(shield=True):
                async with self._worker.changing:
                    # A server that returns may have been deleted since `found`: then it has to be added.
                    found = await self.find(found.content) or found
                    if not found.is_certain:
                        await self._worker.recall(found.content)  # those that are still there count as known
                    await self._take(found)
                await self._worker.delete_retired()
        except HAProxyError as error:
            self._worker.needs_reload = worker
            log.warning("cannot change servers by commands: reloading", extra={"reason": str(error)})
            raise ChangeError(str(error)) from error
        return trio.current_time() - start

    async def _take(self, found: Found) -> None:
        change, content = found.change, found.content
        await self._worker.correct_now()  # what a person has just set is known from here on
        first = await self._worker.first_states()
        record = await self._worker.known()
        new = {server.place.name: first.get(server.place.name, AdminState.READY) for server in change.added}
        change = replace(
            change, added=tuple(replace(each, state=new[each.place.name]) for each in change.added)
        )
        rows = await self._haproxy.runtime.servers()
        await self._worker.amend(
            coming=content_digest(content) if found.is_certain else record.coming,
            retired=tuple(
                name for name in dict.fromkeys((*record.retired, *change.removed)) if name not in new
            ),
            drained=(*record.drained, *free_among(change.removed, rows)),
            in_transition=tuple(dict.fromkeys((*record.in_transition, *new, *change.removed))),
        )
        runtime = self._haproxy.runtime
        with self._worker.commanding((*new, *change.removed)):
            await runtime.change_servers(change, rows)
        if problem := await self._haproxy.find_difference(content):
            raise HAProxyError(f"its servers are not those of the file: {problem}")
        await self._worker.correct_now()
        if found.is_certain:
            await runtime.set_digest(digest_variable(content), embedded_digest(content) or "")
            await self._worker.amend(content=content_digest(content), coming="")
