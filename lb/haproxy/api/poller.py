"""Polls the worker once on behalf of all tasks that monitor it.

HAProxy sends no notification when a request arrives or a server changes its state, so gossip-lb has to poll.
At rest, that is most of what gossip-lb costs. Three rules keep the cost low:

- The tasks share their polls. Each task says how often it needs one, and all tasks receive every sample.
- Once the worker has shown no activity for `QUIET_TIME`, a response without activity is not parsed, and
  the tasks receive only one sample every `QUIET_TIME`.
- On a large site, a poll usually asks only for the rows of the backends. These show whether requests have
  arrived, and whether the number of usable servers has changed. The servers of such *active* backends are
  read as often as `ACTIVE_INTERVAL_PER_SERVER` allows. All servers are read as often as
  `FULL_INTERVAL_PER_SERVER` says, which is with every poll on a small site.
"""

import math
import re
from collections.abc import Collection, Mapping

import trio
from msgspec import Struct

from gossip.agent.batches import collect_in_batches
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.server_table import parse_identity
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName
from lb.policy.view import WorkerIdentity

IDLE_INTERVAL = 1.0
"""Seconds between two polls for a task that needs a sample only if something has happened."""
QUIET_TIME = 10.0
"""Seconds without activity after which samples become rare, and the seconds between these samples."""
ACTIVE_INTERVAL_PER_SERVER = 0.0005
"""Minimum seconds, per server of the site, between two readings of the active backends' servers."""
FULL_INTERVAL_PER_SERVER = 0.002
"""Seconds, per server, between two readings of all servers."""
MAX_ACTIVE_BACKENDS = 16
"""If more backends are active, all servers are read."""

_BACKENDS_COMMAND = "show stat -1 2 -1"
_CELL = r"(?:[^,\n]*+,)"
_ACTIVITY = re.compile(rf"\n(?:Pid: .*|Start_time_sec: .*|{_CELL}{{23}})")
"""Matches the worker's identity, and the columns of ``show stat`` from ``pxname`` to ``chkdown``.

These columns change with each request and each change of a server's state, but not with the clock.
"""
_CHECK_RESULTS = (f"{statistics.FIRST_CHECK},", "OK,")
"""The number of these texts changes when a health check has a new result that changes no server's state."""
_BACKEND = re.compile(rf"\n([^,\n]*+),BACKEND,({_CELL}{{2}}(\d*),{_CELL}{{18}}){_CELL}{{4}}(\d+),")
"""Captures a backend's name, its columns up to ``chkdown``, its ``scur`` and its ``iid``."""


class _Backend(Struct, frozen=True):
    """A backend's row of ``show stat``. Commands use its `number`, because a frontend may have its name."""

    number: int
    activity: str
    has_sessions: bool


class Sample(Struct, frozen=True, eq=False):
    """The result of one poll. `worker` is None if the poll has failed.

    `servers` is the same object as in the previous sample, unless servers have been read since. The rows
    of a quiet worker are repeated, including the fields that only follow the clock.
    """

    worker: WorkerIdentity | None
    servers: Mapping[ServerName, ServerStatistics]


class WorkerPoller:
    """Polls the worker at `socket` for as long as a task is waiting in `next_sample`."""

    def __init__(self, socket: CommandSocket) -> None:
        self._socket = socket
        self._latest = Sample(None, {})
        self._activity: dict[str, int] = {}  # a hash of the activity in the last response to each command
        self._backends: dict[str, _Backend] = {}  # as they were when their servers were read
        self._polled_at = self._sampled_at = self._active_at = -math.inf
        self._servers_read_at = self._all_read_at = -math.inf
        self._intervals: list[float] = []  # of the waiting tasks
        self._polling = trio.Lock()  # the task that has waited longest polls for all
        self._pause = trio.CancelScope()

    async def next_sample(self, interval: float) -> Sample:
        """Poll every `interval` seconds, and return the next sample.

        With an `interval` below `IDLE_INTERVAL`, every poll yields a sample.
        """
        previous = self._latest
        self._intervals.append(interval)
        self._pause.deadline = min(self._pause.deadline, self._polled_at + interval)
        try:
            async with self._polling:
                while self._latest is previous:
                    with trio.move_on_at(self._polled_at + min(self._intervals)) as self._pause:
                        await trio.sleep_forever()
                    await self._poll()
        finally:
            self._intervals.remove(interval)
        return self._latest

    async def _poll(self) -> None:
        self._polled_at = trio.current_time()
        try:
            sample = await self._take_sample()
        except HAProxyError:
            sample = Sample(None, self._latest.servers)
            self._active_at = self._polled_at
        if sample is not None:
            self._latest, self._sampled_at = sample, self._polled_at

    async def _take_sample(self) -> Sample | None:
        """Poll the worker. Return None if no task needs the result."""
        servers = self._latest.servers
        if self._polled_at >= self._all_read_at + FULL_INTERVAL_PER_SERVER * len(servers):
            return await self._read_all()
        info, table = await self._ask_for_activity(_BACKENDS_COMMAND)
        if self._is_quiet():
            return self._repeat_sample()
        backends = _parse_backends(table)
        active = [
            name for name, each in backends.items() if each.has_sessions or each != self._backends.get(name)
        ]
        is_due = self._polled_at >= self._servers_read_at + ACTIVE_INTERVAL_PER_SERVER * len(servers)
        worker = parse_identity(info)
        if worker != self._latest.worker or (is_due and len(active) > MAX_ACTIVE_BACKENDS):
            return await self._read_all()
        if is_due and (active or self._is_urgent()):
            return await self._read_some([backends[name].number for name in active])
        return Sample(worker, servers)

    async def _read_all(self) -> Sample | None:
        info, table = await self._ask_for_activity(statistics.COMMAND)
        self._servers_read_at = self._all_read_at = self._polled_at
        if self._is_quiet():
            return self._repeat_sample()
        sample = Sample(parse_identity(info), await statistics.parse_in_batches(table))
        self._backends = _parse_backends(table)
        return sample

    async def _read_some(self, backends: Collection[int]) -> Sample | None:
        """Read the servers of the `backends` with these numbers, and keep the other servers' last rows."""
        response = await self._socket.ask(";".join(("show info", *(f"show stat {n} 6 -1" for n in backends))))
        info, *tables = response.split("\n\n")
        if parse_identity(info) != self._latest.worker:  # the numbers may mean other backends now
            return await self._read_all()
        fresh = _parse_backends(response)
        servers = {name: row for name, row in self._latest.servers.items() if name.backend not in fresh}
        for table in tables:
            await trio.lowlevel.checkpoint()
            servers.update(await statistics.parse_in_batches(table))
        self._backends |= fresh
        self._servers_read_at = self._polled_at
        return Sample(self._latest.worker, servers)

    def _is_quiet(self) -> bool:
        """Return whether the latest sample still describes the worker, and no task needs every poll."""
        return self._sampled_at > self._active_at + QUIET_TIME and not self._is_urgent()

    def _repeat_sample(self) -> Sample | None:
        if self._polled_at < self._sampled_at + QUIET_TIME:
            return None
        servers = self._latest.servers
        return Sample(self._latest.worker, dict(servers) if self._all_read_at > self._sampled_at else servers)

    def _is_urgent(self) -> bool:
        return min(self._intervals) < IDLE_INTERVAL

    async def _ask_for_activity(self, command: str) -> tuple[str, str]:
        """Send `command`, note any activity, and return the responses to ``show info`` and ``show stat``."""
        response = await self._socket.ask(f"show info;{command}")
        rows = await collect_in_batches(found[0] for found in _ACTIVITY.finditer(response))
        activity = hash((*rows, *map(response.count, _CHECK_RESULTS)))
        if activity != self._activity.get(command):
            self._activity[command], self._active_at = activity, self._polled_at
        info, _, table = response.partition("\n\n")
        return info, table


def _parse_backends(table: str) -> dict[str, _Backend]:
    return {
        name: _Backend(int(number), activity, sessions != "0")
        for name, activity, sessions, number in _BACKEND.findall(table)
    }
