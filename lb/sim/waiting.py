"""A model of ``wait_for_server``: holds the requests of a simulated HAProxy while a backend has no server."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Generic, Protocol, TypeVar

from gossip.sim.schedule import Schedule

POLL_INTERVAL = 0.1
"""Seconds between two polls of a waiting request."""
BUSY_REQUESTS, RELEASE_GAP, MAX_RELEASE_TIME = 8, 0.04, 10.0
"""From so many requests in flight, a backend's releases are so many seconds apart, up to that total."""


class Request(Protocol):
    """The fields of `lb.sim.haproxy.SimulatedRequest` that waiting needs."""

    number: int
    backend: str
    since: float
    timeout: float
    waits_until: float


RequestT = TypeVar("RequestT", bound=Request)


@dataclass(eq=False)
class WaitingRoom(Generic[RequestT]):
    """Holds each request for up to `limit` seconds. The requests belong to no worker, so a reload keeps them.

    `on_end` is called with a request that stops waiting, and with whether its backend has a server. With
    `counts_from_outage`, as by default, no request waits beyond the first `limit` seconds of an outage. The
    model omits the longer wait for unreachable servers, so it loses more requests there than HAProxy does.
    """

    _schedule: Schedule
    limit: float
    _is_serving: Callable[[str], bool]
    _in_flight: Callable[[str], int]
    _on_end: Callable[[RequestT, bool], None]
    counts_from_outage: bool

    def __post_init__(self) -> None:
        self.requests: dict[int, RequestT] = {}
        self._next_release: dict[str, float] = {}  # by backend
        self._served_at: dict[str, float] = {}  # by backend

    def note_serving(self, backend: str) -> None:
        """Record that `backend` has a server now."""
        self._served_at[backend] = self._schedule.now

    def is_open(self, backend: str) -> bool:
        """Return whether a request may wait for `backend` now."""
        return self._schedule.now < self._deadline(backend)

    def _deadline(self, backend: str) -> float:
        began = self._served_at.get(backend, -inf) if self.counts_from_outage else self._schedule.now
        return began + self.limit

    def hold(self, request: RequestT) -> None:
        """Let `request` wait. If it has waited before, it keeps its deadline."""
        request.waits_until = min(request.waits_until, self._deadline(request.backend))
        self.requests[request.number] = request
        self._poll(request, inf)

    def _poll(self, request: RequestT, release_at: float) -> None:
        if request.number not in self.requests:
            return
        now, has_server = self._schedule.now, self._is_serving(request.backend)
        if not has_server:
            release_at = inf
        elif self._in_flight(request.backend) < BUSY_REQUESTS:
            release_at = now
        elif release_at == inf:
            release_at = min(max(now, self._next_release.get(request.backend, now)), now + MAX_RELEASE_TIME)
            self._next_release[request.backend] = release_at + RELEASE_GAP
        ends_at = min(release_at, request.waits_until, request.since + request.timeout)
        if now >= ends_at:
            self._on_end(self.requests.pop(request.number), has_server)
        else:
            self._schedule.at(min(now + POLL_INTERVAL, ends_at), partial(self._poll, request, release_at))
