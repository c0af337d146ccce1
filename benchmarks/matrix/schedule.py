"""The requests of one run. They depend only on the cell and the run's number, so all contenders get the same.

Times are seconds since the start of the run. The load is open loop: no request waits for an earlier request.
"""

from collections.abc import Iterator
from enum import StrEnum
from random import Random
from typing import NamedTuple

from benchmarks.matrix.cells import Cell, Fault, Scope

THREADS = 4
WARM_UP = 2.0
"""The fault starts between one and two times this late, so that it hits any phase of the health checks."""
RECOVERY = 8.0
"""Requests go on for this long after the fault."""
PAGE_SECONDS, BURST_PAGE_SECONDS, SLOW_POST_SECONDS = 0.2, 0.05, 3.0
SLOW_POST_SHARE = 0.15
SESSIONS, WEBSOCKETS, DOWNLOADS, TCP_SESSIONS = 6, 6, 3, 6
BURST_SIZE, BURST_INTERVAL = 20, 4
"""Each host that a burst hits gets this many requests at once, at this interval."""


class Client(StrEnum):
    """The kinds of clients. Each request, WebSocket or download counts once, however often it is tried."""

    GET = "GET"
    POST = "POST"
    RETRYING = "retrying"
    SESSION = "session"
    WEBSOCKET = "WebSocket"
    DOWNLOAD = "download"
    TCP = "TCP"  # a WebSocket through a TCP service, in which HAProxy sees only bytes


RATES = {Client.GET: 8.0, Client.POST: 4.0, Client.RETRYING: 4.0, Client.SESSION: 3.0}
"""Requests per second. They keep about 40% of the threads busy."""


class Request(NamedTuple):
    """What one client does."""

    at: float
    client: Client
    seconds: float  # the time that the application needs, or for which a WebSocket stays open
    seed: int  # for the client's own choices


class Schedule(NamedTuple):
    """The times of the fault, and the requests in the order of their start."""

    fault_start: float
    fault_end: float
    requests: list[Request]

    def bursts(self, hosts: int) -> list[Request]:
        """Return the requests of the bursts that hit this many hosts during the fault."""
        offsets = range(0, round(self.fault_end - self.fault_start), BURST_INTERVAL)
        return [
            Request(self.fault_start + offset, Client.GET, BURST_PAGE_SECONDS, number)
            for offset in offsets
            for number in range(hosts * BURST_SIZE)
        ]


def plan(cell: Cell, run: int) -> Schedule:
    """Return the schedule for run number `run` of `cell`."""
    dice = Random(f"{cell.name} {run}")
    start = dice.uniform(WARM_UP, 2 * WARM_UP)
    schedule = Schedule(start, start + cell.seconds, [])
    end = schedule.fault_end + RECOVERY
    if cell.fault is Fault.SLOW:
        capacity = cell.hosts * THREADS / PAGE_SECONDS
        requests = list(_arrivals({Client.GET: capacity * cell.load / 100}, dice, end))
    else:
        requests = [*_long_connections(cell, end), *_logins(), *_arrivals(RATES, dice, end)]
    if (cell.fault, cell.scope) == (Fault.BURST, Scope.ALL):
        requests += schedule.bursts(cell.hosts)
    return schedule._replace(requests=sorted(requests))


def _long_connections(cell: Cell, end: float) -> Iterator[Request]:
    """Yield the connections that last for the whole run. They start first, so each host gets its share."""
    clients = [Client.WEBSOCKET] * WEBSOCKETS + [Client.DOWNLOAD] * DOWNLOADS
    if cell.fault is Fault.VANISH:
        clients += [Client.TCP] * TCP_SESSIONS
    for number, client in enumerate(clients):
        at = number * 0.03
        yield Request(at, client, end - at, number)


def _logins() -> Iterator[Request]:
    """Yield the first request of each session, so that every host has sticky clients before the fault."""
    for session in range(SESSIONS):
        yield Request(0.27 + session * 0.02, Client.SESSION, 0.0, session)


def _arrivals(rates: dict[Client, float], dice: Random, end: float) -> Iterator[Request]:
    for client, rate in rates.items():
        at = 0.4  # after the long connections and the logins
        while (at := at + dice.expovariate(rate)) < end:
            is_slow = client is Client.POST and dice.random() < SLOW_POST_SHARE
            yield Request(at, client, SLOW_POST_SECONDS if is_slow else PAGE_SECONDS, dice.getrandbits(32))
