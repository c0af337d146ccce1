"""Reads the worker's servers on behalf of all tasks, and gives each of them the same `WorkerView`.

A task that must decide now calls `WorkerObserver.view`. Callers that arrive together share one reading.

HAProxy sends no notification when a request arrives or a server changes its state, so a task that monitors
the worker needs a poll: `WorkerObserver.next_view`. At rest, that is most of what gossip-lb costs. Three
rules keep the cost low:

- The tasks share their polls. Each task says how often it needs one, and all tasks receive every view.
- Once the worker has shown no activity for `QUIET_TIME`, a response without activity is not parsed, and
  the tasks receive only one view every `QUIET_TIME`.
- On a large site, a poll usually asks only for the rows of the backends. These show whether requests have
  arrived, and whether the number of usable servers has changed. `due_reading` says when the servers of
  such *active* backends are read, and when all servers are. On a small site, every poll reads all servers.

`due_reading` decides how much a poll reads. The larger the site, the less often its servers are read.
"""

import math
import re
from collections.abc import Awaitable, Callable, Collection
from enum import Enum, auto

import trio
from msgspec import Struct
from msgspec.structs import replace

from gossip.serving.batches import collect_in_batches
from lb.haproxy.api import show_stat
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.server_table import parse_identity, parse_maxconn, parse_number
from lb.policy.error_rate import ErrorRates
from lb.policy.view import ServerName, WorkerView
from lb.system.offload import offload

IDLE_INTERVAL = 1.0
"""Seconds between two polls for a task that needs a view only if something has happened."""
QUIET_TIME = 10.0
"""Seconds without activity after which views become rare, and the seconds between these views."""
MAX_PARTIAL_BACKENDS = 16
"""If more backends are wanted, all servers are read."""

_BACKENDS_COMMAND = "show stat -1 2 -1"
_CELL = r"(?:[^,\n]*+,)"
_ACTIVITY = re.compile(rf"\n(?:Pid: .*|Start_time_sec: .*|CurrConns: 0|{_CELL}{{23}})")
"""Matches the worker's identity, a lack of clients, and the columns of ``show stat`` up to ``chkdown``.

These columns change with each request and each change of a server's state, but not with the clock.
"""
_CHECK_RESULTS = (f"{show_stat.FIRST_CHECK},", "OK,")
"""The number of these texts changes when a health check has a new result that changes no server's state."""
_BACKEND = re.compile(rf"\n([^,\n]*+),BACKEND,({_CELL}{{2}}(\d*),{_CELL}{{18}}){_CELL}{{4}}(\d+),")
"""Captures a backend's name, its columns up to ``chkdown``, its ``scur`` and its ``iid``."""

ACTIVE_INTERVAL_PER_SERVER = 0.0005
"""Minimum seconds, per server of the site, between two polls of the active backends' servers."""
FULL_INTERVAL_PER_SERVER = 0.002
"""Seconds, per server, between two polls of all servers."""


class Due(Enum):
    """The rows of ``show stat`` that a poll reads."""

    ALL_SERVERS = auto()
    ACTIVE_SERVERS = auto()
    BACKENDS = auto()


def due_reading(now: float, servers: int, *, all_polled_at: float, active_polled_at: float) -> Due:
    """Return what a poll reads at `now`, on a site with this number of `servers`."""
    if now >= all_polled_at + FULL_INTERVAL_PER_SERVER * servers:
        return Due.ALL_SERVERS
    if now >= active_polled_at + ACTIVE_INTERVAL_PER_SERVER * servers:
        return Due.ACTIVE_SERVERS
    return Due.BACKENDS


class _Backend(Struct, frozen=True):
    """A backend's row of ``show stat``. Commands use its `number`, because a frontend may have its name."""

    number: int
    activity: str
    has_sessions: bool


class WorkerObserver:
    """Observes the worker at `socket`. Any task may call any method at any time.

    Attributes:
        latest: the result of the last poll. Its identity is None if that poll has failed.
        last_reading: the last reading that succeeded. During a deploy, it is newer than the last poll.
        listeners: are called with the result of each poll, while some task is waiting in `next_view`.
        error_rates: are updated with each reading.
        hidden: the servers that count as deleted, and that views omit once they have no requests.
        has_clients: whether the worker had any connection at the last poll.
    """

    def __init__(self, socket: CommandSocket) -> None:
        self.latest = WorkerView()
        self.last_reading = WorkerView()
        self.listeners: list[Callable[[WorkerView], Awaitable[None]]] = []
        self.error_rates = ErrorRates()
        self.hidden: frozenset[ServerName] = frozenset()
        self.has_clients = False
        self._socket = socket
        self._failure: tuple[float, HAProxyError] | None = None  # the start of the last reading, if it failed
        self._activity: dict[str, int] = {}  # a hash of the activity in the last response to each command
        self._backends: dict[str, _Backend] = {}  # as they were when their servers were read
        self._read_at: dict[str, float] = {}  # the backends that were read after `_all_read_at`
        self._polled_at = self._servers_polled_at = self._all_polled_at = -math.inf
        self._active_at = self._all_read_at = -math.inf
        self._intervals: list[float] = []  # of the waiting tasks
        self._reading = trio.Lock()
        self._polling = trio.Lock()  # the task that has waited longest polls for all
        self._pause = trio.CancelScope()

    async def view(
        self, *, newer_than: float | None = None, backends: Collection[str] | None = None
    ) -> WorkerView:
        """Return a view whose reading began after `newer_than` on Trio's clock, by default after this call.

        With `backends`, the servers of the other backends may be as old as the last poll of all servers.

        Raises:
            HAProxyError: the worker does not respond, or the response is invalid.
        """
        since = trio.current_time() if newer_than is None else newer_than
        async with self._reading:
            if self._failure is not None and self._failure[0] > since:
                raise self._failure[1]
            if self._is_newer(since, backends):
                return self.last_reading
            start, self._failure = trio.current_time(), None
            try:
                await self._read(backends)
            except HAProxyError as error:
                self._failure = start, error
                raise
            return self.last_reading

    async def next_view(self, interval: float) -> WorkerView:
        """Poll every `interval` seconds, and return the next result.

        With an `interval` below `IDLE_INTERVAL`, every poll has a result. The view of a quiet worker is
        repeated, including the fields that only follow the clock.
        """
        previous = self.latest
        self._intervals.append(interval)
        self._pause.deadline = min(self._pause.deadline, self._polled_at + interval)
        try:
            async with self._polling:
                while self.latest is previous:
                    with trio.move_on_at(self._polled_at + min(self._intervals)) as self._pause:
                        await trio.sleep_forever()
                    await self._poll()
        finally:
            self._intervals.remove(interval)
        return self.latest

    async def wait_while_quiet(self) -> None:
        """Return at once if the worker is active. Otherwise wait for activity, or for up to `QUIET_TIME`."""
        if self.latest.taken_at > self._active_at + QUIET_TIME:
            await self.next_view(IDLE_INTERVAL)

    def _is_newer(self, since: float, backends: Collection[str] | None) -> bool:
        if self._all_read_at > since:
            return True
        return bool(backends) and all(self._read_at.get(name, -math.inf) > since for name in backends or ())

    async def _poll(self) -> None:
        async with self._reading:
            self._polled_at = trio.current_time()
            try:
                await self._read_what_is_due()
            except HAProxyError:
                self._active_at, self._all_polled_at = self._polled_at, -math.inf
                identity = None
            else:
                identity = self.last_reading.identity
        if not self._is_quiet() or self._polled_at >= self.latest.taken_at + QUIET_TIME:
            self.latest = replace(self.last_reading, identity=identity, taken_at=self._polled_at)
            for listener in self.listeners:
                await listener(self.latest)

    async def _read_what_is_due(self) -> None:
        due = due_reading(
            self._polled_at,
            len(self.last_reading.servers),
            all_polled_at=self._all_polled_at,
            active_polled_at=self._servers_polled_at,
        )
        if due is Due.ALL_SERVERS:
            await self._read_all(unless_quiet=True)
            return
        info, table = await self._ask_for_activity(_BACKENDS_COMMAND)
        if self._is_quiet():
            return
        active = [
            name
            for name, each in _parse_backends(table).items()
            if each.has_sessions or each != self._backends.get(name)
        ]
        if parse_identity(info) != self.last_reading.identity:
            await self._read_all()
        elif due is Due.ACTIVE_SERVERS and (active or self._is_urgent()):
            self._servers_polled_at = self._polled_at
            await self._read(active)

    async def _read(self, backends: Collection[str] | None) -> None:
        """Read at least the servers of `backends`, and keep the other servers' last views."""
        if backends is None or len(backends) > MAX_PARTIAL_BACKENDS or not await self._read_some(backends):
            await self._read_all()

    async def _read_all(self, *, unless_quiet: bool = False) -> None:
        start = trio.current_time()
        info, table = await self._ask_for_activity(show_stat.COMMAND)
        self._all_polled_at = self._servers_polled_at = start
        if unless_quiet and self._is_quiet():
            # A new object says that the servers were read.
            if self.last_reading.servers is self.latest.servers:
                self.last_reading = replace(self.last_reading, servers=dict(self.last_reading.servers))
            return
        servers, backends = await show_stat.parse(table, self.last_reading.servers)
        requests, groups = parse_number(info, "CumReq"), parse_number(info, "NbThreadGroups") or 1
        maxconn = parse_maxconn(info)
        await self._use(WorkerView(parse_identity(info), start, servers, backends, requests, groups, maxconn))
        self._backends, self._read_at, self._all_read_at = _parse_backends(table), {}, start

    async def _read_some(self, backends: Collection[str]) -> bool:
        """Return False if a backend is unknown, or the worker is new and may number its backends anew."""
        if not all(name in self._backends for name in backends):
            return False
        start, last = trio.current_time(), self.last_reading
        # Without the "#", HAProxy would prefer a proxy whose name is that number.
        commands = (f"show stat #{self._backends[name].number} 6 -1" for name in backends)
        response = await self._socket.ask(";".join(("show info", *commands)))
        info, *tables = response.split("\n\n")
        if parse_identity(info) != last.identity:
            return False
        fresh = _parse_backends(response)
        servers = {name: each for name, each in last.servers.items() if name.backend not in fresh}
        responses = dict(last.backends)
        for table in tables:
            await trio.lowlevel.checkpoint()
            new_servers, new_responses = await show_stat.parse(table, last.servers)
            servers |= new_servers
            responses |= new_responses
        await self._use(replace(last, taken_at=start, servers=servers, backends=responses))
        self._backends |= fresh
        self._read_at |= dict.fromkeys(fresh, start)
        return True

    async def _use(self, view: WorkerView) -> None:
        if idle := {name for name in self.hidden if name in view.servers and not view.servers[name].requests}:
            view = replace(
                view, servers={name: each for name, each in view.servers.items() if name not in idle}
            )
        await offload(len(view.servers), self.error_rates.observe, view)
        self.last_reading = view

    def _is_quiet(self) -> bool:
        """Return whether the latest poll still describes the worker, and no task needs every poll."""
        return self.latest.taken_at > self._active_at + QUIET_TIME and not self._is_urgent()

    def _is_urgent(self) -> bool:
        return min(self._intervals) < IDLE_INTERVAL

    async def _ask_for_activity(self, command: str) -> tuple[str, str]:
        """Send `command`, note any activity, and return the responses to ``show info`` and ``show stat``."""
        response = await self._socket.ask(f"show info;{command}")
        info, _, table = response.partition("\n\n")
        self.has_clients = "\nCurrConns: 0\n" not in info
        if self._intervals and self._is_urgent():  # every poll is parsed anyway
            self._activity, self._active_at = {}, trio.current_time()
            return info, table
        rows = await collect_in_batches(found[0] for found in _ACTIVITY.finditer(response))
        activity = hash((*rows, *map(response.count, _CHECK_RESULTS)))
        if activity != self._activity.get(command):
            self._activity[command], self._active_at = activity, trio.current_time()
        return info, table


def _parse_backends(table: str) -> dict[str, _Backend]:
    return {
        name: _Backend(int(number), activity, sessions != "0")
        for name, activity, sessions, number in _BACKEND.findall(table)
    }
