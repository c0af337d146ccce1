"""Polls the worker once on behalf of all tasks that monitor it.

HAProxy sends no notification when a request arrives or a server changes its state, so gossip-lb has to poll.
At rest, that is most of what gossip-lb costs. Three rules keep the cost low:

- The tasks share their polls. Each task says how often it needs one, and all tasks receive every sample.
- Once the worker has shown no activity for `QUIET_TIME`, a response without activity is not parsed and wakes
  no task, except for one response every `QUIET_TIME`.
- On a large site, a poll usually asks only for the rows of the backends. These show whether requests have
  arrived, and whether the number of usable servers has changed. If so, the servers are read as often as
  `ACTIVE_INTERVAL_PER_SERVER` allows, and otherwise as often as `IDLE_INTERVAL_PER_SERVER` says.
"""

import math
import re
from collections.abc import Mapping

import trio
from msgspec import Struct

from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import CommandSocket, HAProxyError
from lb.haproxy.api.server_table import WorkerIdentity, parse_identity
from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName

IDLE_INTERVAL = 1.0
"""Seconds between two polls for a task that needs a sample only if something has happened."""
QUIET_TIME = 10.0
"""Seconds without activity after which samples become rare, and the seconds between these samples."""
ACTIVE_INTERVAL_PER_SERVER = 0.0005
"""Seconds, per server, between two readings of the servers while there is activity."""
IDLE_INTERVAL_PER_SERVER = 0.002
"""Seconds, per server, between two readings of the servers while there is no activity."""

_SERVERS, _BACKENDS = f"show info;{statistics.COMMAND}", "show info;show stat -1 2 -1"
_ACTIVITY = re.compile(r"\n(?:Pid: .*|Start_time_sec: .*|(?:[^,\n]*+,){23})")
"""Matches the worker's identity, and the columns of ``show stat`` from ``pxname`` to ``chkdown``.

These columns change with each request and each change of a server's state, but not with the clock.
"""


class Sample(Struct, frozen=True, eq=False):
    """The result of one poll. `worker` is None if the poll has failed.

    `servers` is the same object as in the previous sample, unless this poll has read the servers.
    """

    worker: WorkerIdentity | None
    servers: Mapping[ServerName, ServerStatistics]


class WorkerPoller:
    """Polls the worker at `socket` for as long as a task is waiting in `next_sample`."""

    def __init__(self, socket: CommandSocket) -> None:
        self._socket = socket
        self._latest = Sample(None, {})
        self._activity: dict[str, list[str]] = {}  # in the last response to each command
        self._polled_at = self._sampled_at = self._active_at = self._servers_read_at = -math.inf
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
        if not self._are_servers_due():
            info, _ = await self._ask(_BACKENDS)
            if not self._are_servers_due():
                return None if self._is_quiet() else Sample(parse_identity(info), self._latest.servers)
        info, table = await self._ask(_SERVERS)
        self._servers_read_at = self._polled_at
        if self._is_quiet():
            return None
        return Sample(parse_identity(info), await statistics.parse_in_batches(table))

    def _are_servers_due(self) -> bool:
        is_active = self._active_at >= self._servers_read_at or self._is_urgent()
        per_server = ACTIVE_INTERVAL_PER_SERVER if is_active else IDLE_INTERVAL_PER_SERVER
        return self._polled_at >= self._servers_read_at + per_server * len(self._latest.servers)

    def _is_quiet(self) -> bool:
        """Return whether no task needs a sample of the current poll."""
        is_recent = self._polled_at < self._sampled_at + QUIET_TIME
        return is_recent and self._sampled_at > self._active_at + QUIET_TIME and not self._is_urgent()

    def _is_urgent(self) -> bool:
        return min(self._intervals) < IDLE_INTERVAL

    async def _ask(self, command: str) -> tuple[str, str]:
        """Send `command`, note any activity, and return the responses to ``show info`` and ``show stat``."""
        response = await self._socket.ask(command)
        activity = _ACTIVITY.findall(response)
        if activity != self._activity.get(command):
            self._activity[command], self._active_at = activity, self._polled_at
        info, _, table = response.partition("\n\n")
        return info, table
