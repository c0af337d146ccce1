"""The clients of one simulated HAProxy. They send a steady stream of requests to each backend."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from math import inf
from random import Random

from gossip.sim.errors import InvariantViolationError
from gossip.sim.schedule import Schedule
from lb.policy.plan import ServerKey
from lb.sim.availability import AVAILABILITY, was_avoidable
from lb.sim.available_servers import AvailableServers
from lb.sim.haproxy import ABANDONED, NO_RESPONSE, WRONG, SimulatedRequest
from lb.sim.roles import Cookie
from lb.sim.routing import RIGHT_SERVICE

REQUEST_INTERVAL = 0.1
"""Seconds between two requests to a backend, on average."""
SLOW_SHARE, MAX_DURATION = 0.05, 3.0
"""The fraction of requests that are slow, and the maximum duration of a slow request in seconds."""
IDEMPOTENT_SHARE = 0.6
"""The fraction of requests that are idempotent, so that HAProxy may retry them."""
SESSIONS = 12
"""Clients that keep a cookie, in each backend. They send half of the requests."""
PAGE_SHARE = 0.3
"""The fraction of idempotent requests that are pages. A page is balanced, and moves the page cookie."""


class Clients:
    """Sends requests from `start` until the simulation ends, and checks each outcome."""

    def __init__(
        self,
        seed: str,
        schedule: Schedule,
        send: Callable[[SimulatedRequest], None],
        available: Mapping[str, AvailableServers],
        is_misrouted: Callable[[SimulatedRequest], bool],
        history: Iterable[str],
    ) -> None:
        """Check the availability invariant for each backend, and the routing invariant.

        `is_misrouted` returns whether a response from the wrong service could have been prevented. `history`
        has the lines that explain a broken invariant.
        """
        self.sent = self.failed = self.wrong = self.abandoned = 0
        self.undelivered = 0  # failed requests that no server has received
        self.cookie = Cookie.NONE
        self.slow_share = SLOW_SHARE
        self.timeout = inf  # seconds after which a client gives up
        self._cookies: dict[tuple[str, int], ServerKey] = {}
        self._is_misrouted = is_misrouted
        self._rng = Random(f"clients/{seed}")
        self._schedule = schedule
        self._send = send
        self._available = available
        self._history = history

    def start(self) -> None:
        """Start sending requests."""
        for backend in self._available:
            self._schedule.at(self._schedule.now, partial(self._send_next, backend))

    def update_availability(self) -> None:
        """Record which servers could answer now. Call this whenever the set of servers may change."""
        for servers in self._available.values():
            servers.update(self._schedule.now)

    def _send_next(self, backend: str) -> None:
        servers, now = self._available[backend], self._schedule.now
        servers.update(now)
        if servers.has_begun:
            self._send(self._request(backend, now))
        delay = self._rng.expovariate(1.0 / REQUEST_INTERVAL)
        self._schedule.at(now + delay, partial(self._send_next, backend))

    def _request(self, backend: str, now: float) -> SimulatedRequest:
        rng = self._rng
        is_slow = rng.random() < self.slow_share
        duration = MAX_DURATION * rng.random() if is_slow else 0.002 + 0.02 * rng.random()
        self.sent += 1
        request = SimulatedRequest(
            self.sent,
            backend,
            now,
            duration,
            is_idempotent=rng.random() < IDEMPOTENT_SHARE,
            on_end=self._ended,
        )
        is_page = self.cookie is Cookie.PAGE and request.is_idempotent and rng.random() < PAGE_SHARE
        if not is_page:
            request.cookie = self._cookies.get(_session(request))
        request.timeout = self.timeout
        return request

    def _ended(self, request: SimulatedRequest, reason: str) -> None:
        if not reason:
            is_page = self.cookie is Cookie.PAGE and request.cookie is None
            sets_cookie = is_page or self.cookie is Cookie.STICKY
            if sets_cookie and request.number % 2 and request.sent_to is not None:
                self._cookies[_session(request)] = request.sent_to.key
            return
        if reason == NO_RESPONSE:
            return  # as with a 500, the request has reached a server
        now = self._schedule.now
        if reason == WRONG:
            self.wrong += 1
            invariant = RIGHT_SERVICE if self._is_misrouted(request) else None
        else:
            self._count_failure(request, reason)
            servers = self._available[request.backend]
            servers.update(now)
            invariant = AVAILABILITY if was_avoidable(request, reason, servers) else None
        if invariant is not None:
            kind = "GET" if request.is_idempotent else "POST"
            server = request.process.owner if request.process is not None else "nobody"
            detail = f"{kind} to {request.backend} at {request.since:.3f} s, last sent to {server}: {reason}"
            raise InvariantViolationError(invariant, detail, now, self._history)

    def _count_failure(self, request: SimulatedRequest, reason: str) -> None:
        if reason == ABANDONED:
            self.abandoned += 1
        else:
            self.failed += 1
            self.undelivered += request.process is None


def _session(request: SimulatedRequest) -> tuple[str, int]:
    return request.backend, request.number % (2 * SESSIONS)
