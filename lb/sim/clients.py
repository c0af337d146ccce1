"""Clients of one HAProxy: a steady stream of requests to each backend, some of them long."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import TYPE_CHECKING

from gossip.sim.errors import InvariantViolationError
from lb.sim.availability import AVAILABILITY
from lb.sim.haproxy import WRONG, Request
from lb.sim.routing import RIGHT_SERVICE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from gossip.sim.schedule import Schedule
    from lb.sim.availability import AvailabilityCheck

PAUSE = 0.1
"""Seconds between two requests to a backend, on average."""
LONG, LONGEST = 0.05, 3.0
"""How many requests take long, and how many seconds at most."""
REPEATABLE = 0.6


class Clients:
    """They begin with `start`, and never end."""

    def __init__(
        self,
        seed: str,
        schedule: Schedule,
        send: Callable[[Request], None],
        promises: Mapping[str, AvailabilityCheck],
        is_misrouted: Callable[[Request], bool],
        history: Iterable[str],
    ) -> None:
        """Check the availability invariant for each backend, and the routing invariant.

        `is_misrouted` returns whether a response from the wrong service could have been prevented. `history`
        has the lines that explain a broken invariant.
        """
        self.sent = self.failed = self.wrong = 0
        self._is_misrouted = is_misrouted
        self._rng = Random(f"clients/{seed}")
        self._schedule = schedule
        self._send = send
        self._promises = promises
        self._history = history

    def start(self) -> None:
        """Begin to send requests."""
        for backend in self._promises:
            self._schedule.at(self._schedule.now, partial(self._next, backend))

    def look(self) -> None:
        """Note which servers could answer now: the balancer is about to change them."""
        for promise in self._promises.values():
            promise.look(self._schedule.now)

    def _next(self, backend: str) -> None:
        promise, now = self._promises[backend], self._schedule.now
        promise.look(now)
        if promise.has_begun:
            self._send(self._request(backend, now))
        pause = self._rng.expovariate(1.0 / PAUSE)
        self._schedule.at(now + pause, partial(self._next, backend))

    def _request(self, backend: str, now: float) -> Request:
        rng = self._rng
        takes = LONGEST * rng.random() if rng.random() < LONG else 0.002 + 0.02 * rng.random()
        self.sent += 1
        return Request(
            self.sent, backend, now, takes, is_repeatable=rng.random() < REPEATABLE, on_end=self._ended
        )

    def _ended(self, request: Request, reason: str) -> None:
        if not reason:
            return
        now = self._schedule.now
        if reason == WRONG:
            self.wrong += 1
            rule = RIGHT_SERVICE if self._is_misrouted(request) else None
        else:
            self.failed += 1
            rule = (
                AVAILABILITY if self._promises[request.backend].is_broken_by(request, reason, now) else None
            )
        if rule is not None:
            kind = "GET" if request.is_repeatable else "POST"
            server = request.web.owner if request.web is not None else "nobody"
            detail = f"{kind} to {request.backend} of {request.since:.3f} s, last at {server}: {reason}"
            raise InvariantViolationError(rule, "\n".join((detail, *self._history)), now)
