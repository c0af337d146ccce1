"""Adds the facts about traffic and its history to the status, and words them for other hosts. No I/O."""

from collections.abc import Container, Iterator, Mapping, Sequence

from msgspec.structs import replace

from gossip.system.wall_clock import MILLISECONDS, WallClock
from lb.haproxy.render.routes import NO_ROUTE
from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.plan import ServerKey
from lb.policy.view import NO_BACKEND, ServerName, WorkerView
from lb.status.model import BalancerStatus, Measure, TrafficRow
from lb.status.outages import Outage
from lb.status.traffic_facts import backend_traffic, server_traffic, traffic_without_backend
from lb.status.traffic_highlight import with_highlight
from lb.status.traffic_history import (
    SAMPLE_TIME,
    Reading,
    TrafficHistory,
    change_row,
    last_changes,
    sample_row,
)
from lb.status.traffic_text import caveat_text, changes_text, differences_text

MAX_HISTORIES = 20
"""Backends whose samples are in the status, worst first. Each adds up to 10 kB to every response."""


class TrafficReport:
    """Keeps the history of the traffic that `rates` counts."""

    def __init__(self, rates: ErrorRates) -> None:
        self.history = TrafficHistory()
        self._rates = rates

    def record(self, view: WorkerView, backends: Sequence[str], now: float) -> None:
        """End the current sample of the history."""
        poll = AssessedPoll(self._rates, view, now, SAMPLE_TIME)
        self.history.record({name: self._reading(name, poll) for name in (*backends, NO_BACKEND)}, now)

    def add_to(
        self,
        status: BalancerStatus,
        poll: AssessedPoll,
        clock: WallClock,
        hung: Container[ServerKey],
        outages: Mapping[str, Outage],
    ) -> BalancerStatus:
        """Return `status` with the facts about its traffic. The `hung` servers are drained for that fault."""

        def with_history(row: TrafficRow, name: str, *, has_samples: bool) -> TrafficRow:
            samples = self.history.samples(name, self._reading(name, poll), poll.now)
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
            row = backend_traffic(backend.name, poll, self._rates)
            if backend.is_tcp:
                row = replace(row, text="TCP service: HAProxy counts sessions, but no responses or errors")
            row = with_history(row, backend.name, has_samples=position < MAX_HISTORIES)
            backends[position] = replace(backend, recent_traffic=row)
        row = traffic_without_backend(self._rates, poll.now)
        without_backend = with_history(row, NO_BACKEND, has_samples=True)
        status = replace(
            status,
            caveat=caveat_text([without_backend, *filter(None, (each.recent_traffic for each in backends))]),
            backends=tuple(backends),
            servers=tuple(
                replace(each, recent_traffic=server_traffic(ServerName(each.backend, each.name), poll))
                for each in status.servers
            ),
            without_backend=without_backend,
        )
        return with_highlight(status, poll, hung, outages, clock.now / MILLISECONDS)

    def _reading(self, name: str, poll: AssessedPoll) -> Reading:
        if name == NO_BACKEND:
            return Reading(self._rates.total(NO_BACKEND) + self._rates.total(NO_ROUTE))
        backend = poll.backend(name)
        serving = sum(each.view.traffic.gets_requests for each in backend.servers.values())
        return Reading(self._rates.total(name), backend.recent, serving)


def main_facts(status: BalancerStatus, now: float) -> Iterator[str]:
    """Yield the facts that ``gossip status`` shows, worst backend first. `now` is in seconds since 1970."""
    for server in status.servers:
        yield from (f"{server.backend} on {server.member}: {text}" for text in differences_text(server))
    rows = [(each.name, each.recent_traffic) for each in status.backends]
    if status.without_backend is not None and status.without_backend.responses:
        rows.insert(1, ("without a backend", status.without_backend))
    for name, row in rows:
        if row is not None:
            yield f"{name}: {'; '.join((row.text, *changes_text(row.changes, now)))}"
