"""Notices when the clients of a backend begin and cease to get errors. No I/O."""

import math
from collections.abc import Iterable
from copy import copy
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct

from lb.status.backends import ERROR_TAIL, BackendHealth

CONFIRMATION_TIME = 0.5
"""Seconds for which an outage must last before it is reported.

HAProxy sends a maintenance page a moment before gossip-lb knows that the reload has succeeded.
"""
RECOVERY_TIME = 5.0
"""Seconds for which a backend must work before its outage ends. A rate near the threshold is one outage."""


class OutageKind(Enum):
    """What has happened to a backend."""

    NO_SERVER = auto()
    ERRORS = auto()
    ENDED = auto()


class OutageEvent(NamedTuple):
    """An outage of `backend` has begun, changed its kind, or ended. It began at `since`."""

    kind: OutageKind
    backend: BackendHealth
    since: float


class Outage(Struct):
    """A period in which a backend has no server in rotation, or requests fail."""

    since: float
    seen_at: float
    is_planned: bool = False  # it began with all servers drained, as in a deploy of the only host
    failed_at: float = -math.inf  # when the whole backend, and not only one server, was last seen failing
    no_server_at: float = -math.inf  # when the backend was last seen without a server
    reported: OutageKind | None = None


class Outages:
    """The outages in progress. Times are in seconds on the monotonic clock.

    Attributes:
        latest: each backend's outage as it was when it last affected clients. It may have ended since.
    """

    def __init__(self) -> None:
        self.latest: dict[str, Outage] = {}
        self._outages: dict[str, Outage] = {}
        self._serving_since: dict[str, float] = {}  # when each backend was first seen with a server

    def since(self, backend: str) -> float | None:
        """Return when the outage of `backend` began, or None if it has none."""
        outage = self._outages.get(backend)
        return None if outage is None else outage.since

    def observe(self, backends: Iterable[BackendHealth], now: float) -> list[OutageEvent]:
        """Record the health of `backends`, and return each outage that has begun, changed or ended."""
        return [event for backend in backends if (event := self._update(backend, now)) is not None]

    def _update(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        if backend.serving:
            self._serving_since.setdefault(backend.name, now)
        kind = self._kind_of(backend)
        if kind is None:
            return self._recover(backend, now)
        is_drained = 0 < backend.drained == backend.servers
        outage = self._outages.setdefault(backend.name, Outage(now, now, is_planned=is_drained))
        outage.seen_at = now
        if backend.is_failing:
            outage.failed_at = now
        if kind is OutageKind.NO_SERVER:
            outage.no_server_at = now
        if now < outage.since + CONFIRMATION_TIME:
            return None
        if self._affects_clients(backend, outage, now):
            self.latest[backend.name] = copy(outage)
        if kind is outage.reported:
            return None
        if outage.reported is OutageKind.NO_SERVER and now < outage.no_server_at + ERROR_TAIL:
            return None  # the recent errors may all be from the time without a server
        outage.reported = kind
        return OutageEvent(kind, backend, outage.since)

    def _affects_clients(self, backend: BackendHealth, outage: Outage, now: float) -> bool:
        """Return whether `outage` is more than a site's first start, or a deploy of its only host."""
        serving_since = self._serving_since.get(backend.name)
        if serving_since is None:
            return False
        if backend.is_unserved and not outage.is_planned:
            return True
        # At first, the recent errors may all be from before the backend had a server.
        return backend.is_failing and now >= serving_since + ERROR_TAIL

    def _recover(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        outage = self._outages.get(backend.name)
        if outage is None or (outage.reported and now < outage.seen_at + RECOVERY_TIME):
            return None
        del self._outages[backend.name]
        return OutageEvent(OutageKind.ENDED, backend, outage.since) if outage.reported else None

    def _kind_of(self, backend: BackendHealth) -> OutageKind | None:
        # A new backend that waits for its first server has no outage, until clients get errors.
        is_needed = backend.name in self._serving_since or backend.is_failing
        if backend.is_unserved and is_needed:
            return OutageKind.NO_SERVER
        return OutageKind.ERRORS if backend.is_failing or backend.failing else None
