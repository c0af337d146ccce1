"""Adds the facts about traffic and its history to the status, and words them for other hosts. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gossip.system.wall_clock import WallClock
from lb.haproxy.render.routes import NO_ROUTE
from lb.policy.error_rate import ErrorRates
from lb.policy.view import NO_BACKEND, ServerName, WorkerView
from lb.status.model import BalancerStatus, Measure, TrafficRow
from lb.status.traffic_facts import TrafficFacts
from lb.status.traffic_history import (
    SAMPLE_TIME,
    Reading,
    TrafficHistory,
    change_row,
    last_changes,
    sample_row,
)
from lb.status.traffic_text import caveat_text, changes_text

MAX_HISTORIES = 20
"""Backends whose samples are in the status, worst first. Each adds up to 10 kB to every response."""


class TrafficReport:
    """Keeps the history of the traffic that `rates` counts."""

    def __init__(self, rates: ErrorRates) -> None:
        self.history = TrafficHistory()
        self._rates = rates

    def record(self, view: WorkerView, backends: Sequence[str], now: float) -> None:
        """End the current sample of the history."""
        self.history.record(self._readings(view, backends, now), now)

    def add_to(
        self, status: BalancerStatus, view: WorkerView, clock: WallClock, now: float
    ) -> BalancerStatus:
        """Return `status` with the facts about its servers and backends, which `view` shows at `now`."""
        facts = TrafficFacts(self._rates, view.servers, now)
        readings = self._readings(view, [backend.name for backend in status.backends], now)

        def with_history(row: TrafficRow, name: str, *, has_samples: bool) -> TrafficRow:
            samples = self.history.samples(name, readings[name], now)
            changes = last_changes(samples)
            if name == NO_BACKEND:  # a changed share of so few responses says nothing
                changes = [each for each in changes if each.measure is Measure.TRAFFIC]
            shown = [each for each in samples if each.responses.total] if has_samples else []
            return replace(
                row,
                changes=tuple(change_row(each, clock) for each in changes),
                history=tuple(sample_row(each, clock) for each in shown),
            )

        backends = list(status.backends)
        for position, backend in enumerate(backends):
            row = facts.of_backend(backend.name)
            if backend.is_tcp:
                row = replace(row, text="TCP service: HAProxy counts sessions, but no responses or errors")
            row = with_history(row, backend.name, has_samples=position < MAX_HISTORIES)
            backends[position] = replace(backend, recent_traffic=row)
        without_backend = with_history(facts.without_backend(), NO_BACKEND, has_samples=True)
        return replace(
            status,
            caveat=caveat_text([without_backend, *filter(None, (each.recent_traffic for each in backends))]),
            backends=tuple(backends),
            servers=tuple(
                replace(each, recent_traffic=facts.of_server(ServerName(each.backend, each.name)))
                for each in status.servers
            ),
            without_backend=without_backend,
        )

    def _readings(self, view: WorkerView, backends: Sequence[str], now: float) -> dict[str, Reading]:
        facts, total = TrafficFacts(self._rates, view.servers, now, SAMPLE_TIME), self._rates.total
        serving = Counter(name.backend for name, each in view.servers.items() if each.traffic.gets_requests)
        readings = {name: Reading(total(name), facts.from_servers(name), serving[name]) for name in backends}
        return readings | {NO_BACKEND: Reading(total(NO_BACKEND) + total(NO_ROUTE))}


def main_facts(status: BalancerStatus, now: float) -> Iterator[str]:
    """Yield the facts that ``gossip status`` shows, worst backend first. `now` is in seconds since 1970."""
    for server in status.servers:
        for difference in server.recent_traffic.differences if server.recent_traffic else ():
            yield f"{server.backend} on {server.member}: {difference.text}"
    rows = [(backend.name, backend.recent_traffic) for backend in status.backends]
    if status.without_backend is not None and status.without_backend.responses:
        rows.insert(1, ("without a backend", status.without_backend))
    for name, row in rows:
        if row is not None:
            yield f"{name}: {'; '.join((row.text, *changes_text(row.changes, now)))}"
