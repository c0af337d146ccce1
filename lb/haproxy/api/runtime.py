"""The running worker, queried and controlled through its admin socket (HAProxy's runtime API).

Only names from the allow-list ever become part of a command: a ``;`` or a line break in a
server's name would be a second command.
"""

import re
from collections.abc import Collection, Container, Iterable, Iterator, Mapping

from msgspec import Struct

from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.server_commands import (
    ServerChange,
    Version,
    checked,
    commands,
    complaint,
    deletion,
    enable_checks,
    without_adding,
)
from lb.haproxy.api.servers_state import AdminState, ServerRow, commanded_states, parse_servers
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import DIGEST_VARIABLE, ServerName

MAX_BATCH = 100
"""Commands in one line; measured: 1.3 ms for 100."""
MAX_BATCH_BYTES = 7000
"""Bytes in one line: it also fits into half of the default buffer (tune.bufsize)."""
TABLE_TIMEOUT = 5.0
"""``show servers state`` of a thousand servers was measured at 1.1-1.6 s."""

LAST_TO_REPEAT = (2, 6)
"""The last version that was seen to send requests elsewhere that were cut; 3.0 and 3.2 close instead."""

_SESSION = re.compile(r"^(0x[0-9a-f]+): .*? be=(\S+) srv=(\S+) ", re.MULTILINE)


class WorkerIdentity(Struct, frozen=True):
    """A worker by its own view of its process id, and the second in which it started (since 1970)."""

    pid: int
    started: int


class AdminSnapshot(Struct, frozen=True):
    """One worker, and the states that commands have given to its servers."""

    worker: WorkerIdentity
    states: Mapping[ServerName, AdminState | None]


class RuntimeApi:
    """The worker behind the admin socket."""

    __slots__ = ("_socket",)

    def __init__(self, socket: CommandSocket) -> None:
        self._socket = socket

    @property
    def _table_timeout(self) -> float:
        return max(TABLE_TIMEOUT, self._socket.timeout)

    async def digest(self, variable: str = DIGEST_VARIABLE) -> str | None:
        """Return the digest of the configuration that the worker runs, None if it has none in `variable`.

        Raises:
            UnreachableError: the worker does not answer.
        """
        answer = await self._socket.ask(f"get var proc.{variable};show env {variable}")
        # The environment is that of the start. Commands since then have left their word in a variable.
        found = re.search(rf"^proc\.{variable}: .*<(\w+)>|^{variable}=(.*)", answer, re.MULTILINE)
        return None if found is None else found[1] or found[2]

    async def set_digest(self, variable: str, digest: str) -> None:
        """Make the worker say that it runs the configuration with this digest.

        Raises:
            HAProxyError: it does not answer, or refuses.
        """
        answer = await self._socket.ask(f"experimental-mode on;set var proc.{variable} str({digest})")
        if answer.strip():
            raise HAProxyError(f"haproxy refused to note the digest: {answer.strip()[:200]}")

    async def identity(self) -> WorkerIdentity:
        """Return the identity of the worker that answers.

        Raises:
            UnreachableError: the worker does not answer.
            HAProxyError: its answer does not have it.
        """
        return _identity(await self._socket.ask("show info"))

    async def look(self) -> AdminSnapshot:
        """Return the states of all servers, and whose they are: another worker may answer the next question.

        Raises:
            HAProxyError: the worker does not answer, or not with these tables.
        """
        answer = await self._socket.ask("show info;show servers state", self._table_timeout)
        about, _, table = answer.partition("\n\n")
        return AdminSnapshot(_identity(about), commanded_states(table))

    async def statistics(self) -> Mapping[ServerName, ServerStatistics]:
        """Return the statistics of all servers.

        Raises:
            HAProxyError: the worker does not answer, or not with a table.
        """
        return await statistics.ask(self._socket)

    async def sessions(self, servers: Container[ServerName]) -> list[str]:
        """Return the requests and connections of clients at `servers`, the oldest first, by HAProxy's names.

        Raises:
            UnreachableError: the worker does not answer, or there are too many to list.
        """
        rows = _SESSION.findall(await self._socket.ask("show sess"))
        return [session for session, backend, server in rows if ServerName(backend, server) in servers]

    async def cut(self, sessions: Iterable[str]) -> None:
        """End these sessions; one that is gone is no error.

        Raises:
            UnreachableError: the worker does not answer.
        """
        for line in _joined(f"shutdown session {session}" for session in sessions):
            await self._socket.ask(line)

    async def repeats_cut_requests(self) -> bool:
        """Tell whether requests that are `cut` are sent to another server, if they may be repeated.

        Raises:
            UnreachableError: the worker does not answer.
        """
        return await self.version() <= LAST_TO_REPEAT

    async def version(self) -> Version:
        """Return the worker's version, (0, 0) if it does not tell.

        Raises:
            UnreachableError: the worker does not answer.
        """
        found = re.search(r"^Version: (\d+)\.(\d+)", await self._socket.ask("show info"), re.MULTILINE)
        return (0, 0) if found is None else (int(found[1]), int(found[2]))

    async def servers_table(self) -> str:
        """Return the unchanged answer to ``show servers state``."""
        return await self._socket.ask("show servers state", self._table_timeout)

    async def servers(self) -> tuple[ServerRow, ...]:
        """Return all servers and their state."""
        return parse_servers(await self.servers_table())

    async def set_states(self, servers: Iterable[ServerName], state: AdminState) -> None:
        """Set the administrative state of each server; traffic follows within milliseconds.

        Raises:
            HAProxyError: the worker refuses (for example: no such server); the other servers are set.
                LocalProtocolError: a name is unsafe in a command; nothing was sent.
        """
        commands = [f"set server {checked(name)} state {state}" for name in servers]
        complaints: list[str] = []
        for line in _joined(commands):
            answer = await self._socket.ask(line)
            complaints += [line for line in answer.splitlines() if line.strip()]
        if complaints:
            raise HAProxyError(f"haproxy refused to set servers to {state}: {complaints[0][:200]}")

    async def enable_checks(self, servers: Iterable[ServerName]) -> None:
        """Start the health checks and agent checks that are configured for `servers`.

        Raises:
            UnreachableError: the worker does not answer.
        """
        for line in _joined(map(enable_checks, servers)):
            await self._socket.ask(line)

    async def change_servers(self, change: ServerChange, rows: Collection[ServerRow]) -> None:
        """Add, move and weight servers. Removed ones get no new request; `delete` them when they are idle.

        `rows` are the worker's servers before the change.

        Raises:
            HAProxyError: the worker refuses something; the rest is done.
        """
        present = {row.place.name for row in rows}
        staying = [row for row in rows if row.place.name not in change.removed]
        serving = {row.place.name.backend for row in staying if row.is_serving}
        returning = [new for new in change.added if new.place.name in present]
        if returning:
            # One that serves is here by commands that no file has followed; anew, it would begin as down.
            in_use = {row.place for row in rows if row.is_serving}
            await self.delete([new.place.name for new in returning if new.place not in in_use])
            left = {row.place.name for row in await self.servers()}
            returning = [new for new in returning if new.place.name in left]
            change = without_adding(returning, change)
        await self.set_states(free_among(change.removed, rows), AdminState.DRAIN)
        for line in _joined(commands(change, serving)):
            if problem := complaint(await self._socket.ask(line)):
                raise HAProxyError(f"haproxy refused to change its servers: {problem[:200]}")
        for new in returning:
            await self.set_states([new.place.name], new.state)

    async def delete(self, servers: Collection[ServerName]) -> None:
        """Delete those of `servers` that have no requests; the others stay drained.

        Raises:
            HAProxyError: the worker does not answer.
        """
        if servers:
            found = await self.statistics()
            idle = [name for name in servers if name in found and not found[name].sessions]
            for line in _joined(map(deletion, idle)):
                await self._socket.ask(line)


def _identity(answer: str) -> WorkerIdentity:
    fields = dict(line.split(": ", 1) for line in answer.splitlines() if ": " in line)
    try:
        return WorkerIdentity(int(fields["Pid"]), int(fields.get("Start_time_sec", 0)))
    except (KeyError, ValueError) as error:
        raise HAProxyError(f"haproxy's answer to 'show info' names no process: {answer[:80]!r}") from error


def _joined(commands: Iterable[str]) -> Iterator[str]:
    """Yield the commands in lines that HAProxy can read."""
    line = ""
    count = 0
    for command in commands:
        if count == MAX_BATCH or len(line) + 1 + len(command) > MAX_BATCH_BYTES:
            yield line
            line, count = "", 0
        line, count = f"{line};{command}" if line else command, count + 1
    if line:
        yield line


def free_among(servers: Collection[ServerName], rows: Iterable[ServerRow]) -> list[ServerName]:
    """Return those of `servers` that nobody has drained or put into maintenance."""
    return [r.place.name for r in rows if r.place.name in servers and r.by_command is AdminState.READY]
