"""The running HAProxy: give it a configuration, and find out whether it runs it.

Combines the master (which reloads) and the worker (which knows what it runs). A reload counts only once the
worker shows the digest and the servers of the file.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from types import MappingProxyType

import trio
from msgspec import Struct

from gossip.atomic_file import overwrite_file, replace_file
from gossip.errors import is_transient
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError, UnreachableError, first_present
from lb.haproxy.api.master import POLL_INTERVAL, Master, Processes, ReloadError
from lb.haproxy.api.old_worker_routing import steering
from lb.haproxy.api.runtime import RuntimeApi, WorkerIdentity
from lb.haproxy.api.server_commands import cut
from lb.haproxy.api.servers_state import (
    AdminState,
    ServerRow,
    comparable,
    difference,
)
from lb.haproxy.api.state_file import EMPTY_STATE, absent_lines, make_state
from lb.haproxy.config.parser import (
    ServerName,
    configured_servers,
    digest_variable,
    embedded_digest,
)

DEFAULT_RELOAD_TIMEOUT = 5.0
"""More than the 2.2 s that a master needs to find out that a listener cannot be bound."""
STEERING_PATIENCE = 0.3
STATE_MODE = 0o644
"""HAProxy may run as a different user."""


class Sockets(Struct, frozen=True):
    """HAProxy's command sockets, and the file through which workers hand over their state.

    `other_masters` are used if `master` does not exist.
    """

    master: Path
    admin: Path
    state_file: Path
    other_masters: tuple[Path, ...] = ()

    def present_master(self) -> Path:
        """Return the master's socket: the first that exists, otherwise `master`."""
        return first_present(self.master, self.other_masters)


class Taken(Struct, frozen=True):
    """What it took to make HAProxy run a file: seconds, and the worker if there was a reload."""

    seconds: float
    worker: int | None = None


class HAProxy:
    """One HAProxy in master-worker mode; times in seconds."""

    __slots__ = (
        "_reload_timeout",
        "_state_file",
        "master",
        "runtime",
    )

    def __init__(
        self,
        sockets: Sockets,
        *,
        runtime_timeout: float = 1.0,
        reload_timeout: float = DEFAULT_RELOAD_TIMEOUT,
    ) -> None:
        self.master = Master(CommandSocket(sockets.master, runtime_timeout, sockets.other_masters))
        self.runtime = RuntimeApi(CommandSocket(sockets.admin, runtime_timeout))
        self._state_file = sockets.state_file
        self._reload_timeout = reload_timeout

    async def processes(self) -> Processes | None:
        """Return HAProxy's processes, None if its master does not answer."""
        try:
            return await self.master.processes()
        except HAProxyError:  # also for an empty answer: the master is re-executing itself
            return None

    async def identity(self) -> WorkerIdentity | None:
        """Return the worker that serves, None if it does not answer."""
        try:
            return await self.runtime.identity()
        except HAProxyError:
            return None

    async def digest(self) -> str | None:
        """Return the digest that the worker runs, None if it has none or does not answer."""
        try:
            return await self.runtime.digest()
        except UnreachableError:
            return None

    async def wait_ready(self) -> bool:
        """Wait until a HAProxy that was just started answers; False if it does not in the reload timeout."""
        deadline = trio.current_time() + self._reload_timeout
        while trio.current_time() < deadline:
            with suppress(UnreachableError):
                await self.master.processes()
                await self.runtime.digest()
                return True
            await trio.sleep(POLL_INTERVAL)
        return False

    def keep_state_in(self, path: Path) -> None:
        """Use another state file from now on: the one that the next configuration names."""
        self._state_file = path

    def forget_state(self) -> None:
        """Write an empty state file: a cold start must not restore an old state.

        Raises:
            HAProxyError: it cannot be written.
        """
        try:
            self._write_state(EMPTY_STATE)
        except HAProxyError as error:
            if not (isinstance(error.__cause__, OSError) and is_transient(error.__cause__)):
                raise
            # On a full disk there is room where the old one is. Without one, HAProxy starts as well.
            if self._state_file.exists():
                self._empty_in_place()

    def _empty_in_place(self) -> None:
        try:
            overwrite_file(self._state_file, EMPTY_STATE)
        except OSError as error:
            raise HAProxyError(f"cannot empty the state file {self._state_file}: {error.strerror}") from error

    def end_handover(self) -> None:
        """Empty the state file: the next reload may be somebody else's, when it is no longer true."""
        with suppress(OSError):  # there is none, or it cannot be written, which the next reload reports
            os.truncate(self._state_file, len(EMPTY_STATE))  # needs no space on a full disk

    async def take(
        self,
        content: bytes,
        before: bytes | None = None,
        states: Mapping[ServerName, AdminState] = MappingProxyType({}),
        *,
        must_reload: bool = False,
    ) -> Taken:
        """Reload, and return once the worker was seen to run `content`.

        The file that HAProxy reads must already have `content`. A HAProxy started meanwhile has read it by
        itself, which needs no reload, unless `must_reload` is set. `before` is the last content that worked;
        servers that the present worker lacks begin with their `states`.

        Raises:
            UnreachableError: the master does not answer; nothing was done.
            ReloadError: the reload failed, or the new worker does not run `content`.
            HAProxyError: the state file cannot be written, or an answer is invalid.
        """
        start = trio.current_time()
        deadline = start + self._reload_timeout
        await self.master.wait_answer(deadline)
        if not must_reload and not await self.find_problem(content):
            return Taken(trio.current_time() - start)
        self._write_state(await self._known_state(content, before, states))
        try:
            worker = (await self.master.reload(deadline)).worker
            await self.confirm(content, deadline)
        finally:
            self.end_handover()
        return Taken(trio.current_time() - start, worker)

    async def confirm(self, content: bytes, deadline: float) -> None:
        """Wait until the worker shows the digest and the servers of `content`.

        Raises:
            ReloadError: at `deadline` (Trio's time) it still differs; the text says how.
        """
        while problem := await self.find_problem(content):
            if trio.current_time() >= deadline:
                raise ReloadError(f"the running haproxy does not have the new configuration: {problem}")
            await trio.sleep(POLL_INTERVAL)

    async def find_problem(self, content: bytes) -> str:
        """Return the difference between the worker and `content` in words, "" if there is none.

        Content without a digest (a file that we did not write) is compared only by its servers.
        """
        expected = embedded_digest(content)
        try:
            running = await self.runtime.digest(digest_variable(content))
            if expected is not None and running != expected:
                return f"it shows digest {_short(running)} instead of {_short(expected)}"
            return await self.find_difference(content)
        except HAProxyError as error:
            return str(error)

    async def find_difference(self, content: bytes) -> str:
        """Return the difference between the worker's servers and those of `content`, "" if there is none.

        Raises:
            HAProxyError: the worker does not answer.
        """
        return self.compare(content, await self.runtime.servers())

    async def lacks_servers(self, content: bytes) -> bool:
        """Return whether `content` has servers to which the worker cannot send requests until a reload.

        A server that only changed its address counts if no other server of its backend can take over.
        """
        try:
            expected, rows = comparable(content, await self.runtime.servers())
        except HAProxyError:
            return False
        running = {row.place.name: row.place for row in rows}
        moved = {p.name for p in expected if p.host is not None and running.get(p.name) != p}
        staying = {place.name for place in expected} - moved
        served = {row.place.name.backend for row in rows if row.is_serving and row.place.name in staying}
        return any(name not in running or name.backend not in served for name in moved)

    def compare(self, content: bytes, rows: Iterable[ServerRow]) -> str:
        """Return how `rows` differ from the servers of `content`; more that are drained do not count."""
        expected, found = comparable(content, rows)
        names = {place.name for place in expected}
        leaving = {row.place.name for row in found if row.is_drained} - names
        return difference(expected, [row for row in found if row.place.name not in leaving])

    async def cut_in_old_workers(self, servers: Collection[ServerName]) -> None:
        """End the requests that wait on `servers` since before a reload.

        Raises:
            HAProxyError: the master does not answer.
        """
        for worker in (await self.master.processes()).old_workers:
            for name in servers:
                await self.master.ask(f"@!{worker} {cut(name)}")

    async def steer_old_workers(self) -> bool:
        """Keep old workers away from servers that the present one does not use; tell if that worked."""
        try:
            # Right after a reload, when it matters most, the master is away for a moment.
            found = await self.master.wait_answer(trio.current_time() + STEERING_PATIENCE)
            current = await self.runtime.statistics() if found.old_workers else {}
            for worker in found.old_workers:
                old = statistics.parse(await self.master.ask(f"@!{worker} {statistics.COMMAND}"))
                for command in steering(old, current, worker):
                    await self.master.ask(f"experimental-mode on;@!{worker} {command}")
        except HAProxyError:
            return False
        return True

    async def _known_state(
        self, content: bytes, before: bytes | None, states: Mapping[ServerName, AdminState]
    ) -> bytes:
        with suppress(UnreachableError):
            table = await self.runtime.servers_table()
            new = absent_lines(table, configured_servers(content), states)
            return make_state(table, content, before) + "".join(f"{line}\n" for line in new.values()).encode()
        return EMPTY_STATE

    def _write_state(self, state: bytes) -> None:
        try:
            replace_file(self._state_file, state, prefix=".lb.", mode=STATE_MODE)
        except OSError as error:
            raise HAProxyError(
                f"cannot write the state file {self._state_file}: {error.strerror} (see --state-file)"
            ) from error


def _short(digest: str | None) -> str:
    return "none" if digest is None else digest[:12]
