"""Notices a short outage of a backend, whose failed requests `wait_for_server` would have saved."""

from collections.abc import Iterable

from msgspec import Struct

from lb.policy.error_rate import ErrorRates
from lb.policy.traffic.findings import ShortOutage
from lb.policy.traffic.roster import Backend

MAX_DURATION = 30.0
"""Seconds for which most clients would have waited."""
REPORT_TIME = 3600.0
"""Seconds for which an outage is reported."""


class _Service(Struct, frozen=True):
    """A backend that has had a server in rotation."""

    errors: int  # at the last poll with such a server
    lost_at: float | None = None  # while it has no such server


class ShortOutages:
    """Follows backends over successive polls."""

    def __init__(self, rates: ErrorRates) -> None:
        self._rates = rates
        self._services: dict[str, _Service] = {}
        self._recent: dict[str, ShortOutage] = {}

    def update(self, backends: Iterable[Backend], now: float) -> dict[str, ShortOutage]:
        """Take a poll of the `backends` whose requests do not wait, and return their latest outages."""
        previous, self._services = self._services, {}
        outages = {name: each for name, each in self._recent.items() if now < each.ended_at + REPORT_TIME}
        for backend in backends:
            name, before = backend.name, previous.get(backend.name)
            if backend.rules.is_in_maintenance:
                continue
            if any(each.view.traffic.gets_requests for each in backend.records):
                self._services[name] = after = _Service(self._rates.total(name).errors)
                if before and (outage := _ended_outage(before, after, now)):
                    outages[name] = outage
            elif before:
                self._services[name] = _Service(before.errors, before.lost_at or now)
        self._recent = {name: each for name, each in outages.items() if name in self._services}
        return self._recent


def _ended_outage(before: _Service, after: _Service, now: float) -> ShortOutage | None:
    if before.lost_at is None or now > before.lost_at + MAX_DURATION:
        return None
    failed = after.errors - before.errors
    return ShortOutage(now, now - before.lost_at, failed) if failed > 0 else None
