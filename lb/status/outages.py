"""Notices when the clients of a backend begin and cease to get errors, for the log and the status. No I/O."""

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct

from lb.status.backends import BackendHealth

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


class _Outage(Struct):
    since: float
    seen_at: float
    reported: OutageKind | None = None


class Outages:
    """The outages in progress. Times are in seconds on the monotonic clock."""

    def __init__(self) -> None:
        self._outages: dict[str, _Outage] = {}
        self._have_served: set[str] = set()

    def since(self, backend: str) -> float | None:
        """Return when the outage of `backend` began, or None if it has none."""
        outage = self._outages.get(backend)
        return None if outage is None else outage.since

    def observe(self, backends: Iterable[BackendHealth], now: float) -> list[OutageEvent]:
        """Record the health of `backends`, and return what is new. Each kind is reported once per outage."""
        return [event for backend in backends if (event := self._update(backend, now)) is not None]

    def _update(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        if backend.serving:
            self._have_served.add(backend.name)
        kind = self._kind_of(backend)
        if kind is None:
            return self._recover(backend, now)
        outage = self._outages.setdefault(backend.name, _Outage(now, now))
        outage.seen_at = now
        is_known = outage.reported in (kind, OutageKind.NO_SERVER)  # no server implies errors
        if is_known or now < outage.since + CONFIRMATION_TIME:
            return None
        outage.reported = kind
        return OutageEvent(kind, backend, outage.since)

    def _recover(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        outage = self._outages.get(backend.name)
        if outage is None or (outage.reported and now < outage.seen_at + RECOVERY_TIME):
            return None
        del self._outages[backend.name]
        return OutageEvent(OutageKind.ENDED, backend, outage.since) if outage.reported else None

    def _kind_of(self, backend: BackendHealth) -> OutageKind | None:
        # A new backend that waits for its first server has no outage, until clients get errors.
        is_needed = backend.name in self._have_served or backend.is_failing
        if backend.is_unserved and is_needed:
            return OutageKind.NO_SERVER
        return OutageKind.ERRORS if backend.is_failing or backend.failing else None
