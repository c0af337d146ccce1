"""Chooses the fact that the first line of the status adds to its severity. No I/O.

The largest difference or change is the one that concerns the most responses per second. Improvements are
left out, and so is whatever the headline already says.
"""

from collections.abc import Iterator

from gossip.drain.health_query import Severity
from gossip.drain.holds import Kind, Phase
from gossip.system.wall_clock import MILLISECONDS
from gossip.text.phrases import duration_text
from lb.status.model import BalancerStatus, Measure, TrafficChangeRow, TrafficRow

MIN_STEADY_RATE = 2.0
"""Responses per second. Lower traffic comes and goes with single visitors."""
NEARLY_AS_LARGE = 0.8
"""Candidates of at least this share of the largest size count as equal."""
LONG_DEPLOY = 120.0
"""Seconds after which an unfinished deploy is named."""
_ACTIVE_PHASES = (Phase.DRAINING, Phase.RUNNING, Phase.CHECKING)


def highlight(status: BalancerStatus, now: int) -> str:
    """Return the largest current difference or change, or "". `now` is in milliseconds since 1970."""
    if status.caveat:
        return status.caveat
    if candidates := [*_differences(status), *_changes(status)]:
        # If one server explains a change, both are about equally large. The server says more.
        largest = max(size for size, _ in candidates)
        return next(text for size, text in candidates if size >= NEARLY_AS_LARGE * largest)
    for hold in status.holds:
        seconds = (now - hold.since) / MILLISECONDS
        if hold.kind == Kind.DEPLOY and hold.phase in _ACTIVE_PHASES and seconds >= LONG_DEPLOY:
            return f"the deploy on {hold.member} has not ended after {duration_text(seconds)}"
    return ""


def _differences(status: BalancerStatus) -> Iterator[tuple[float, str]]:
    """Yield the responses per second that each server's difference concerns, and its text."""
    severities = {backend.name: backend.severity for backend in status.backends}
    for server in status.servers:
        row = server.recent_traffic
        if row is None or server.is_failing:
            continue
        for each in row.differences:
            if _is_news(severities.get(server.backend), each.measure):
                text = f"{server.member} differs in {server.backend} ({each.text})"
                yield _concerned(row, each.measure, each.peers, each.own), text


def _changes(status: BalancerStatus) -> Iterator[tuple[float, str]]:
    """Yield the responses per second that each backend's change concerns, and its text."""
    for backend in status.backends:
        row = backend.recent_traffic
        if row is None:
            continue
        for change in row.changes:
            if _is_news(backend.severity, change.measure) and _is_notable(change) and _lasts(change, row):
                text = f"{change.text} in {backend.name}"
                yield _concerned(row, change.measure, change.before, change.after), text


def _is_news(severity: Severity | None, measure: str) -> bool:
    """Return whether `measure` adds to what the headline says about a backend with this `severity`."""
    return severity is Severity.OK or (severity is Severity.WARNING and measure != Measure.ERRORS)


def _concerned(row: TrafficRow, measure: str, usual: float, value: float) -> float:
    if measure == Measure.TRAFFIC:
        return abs(value - usual)
    if measure == Measure.RESPONSE_TIME:
        return row.per_second * (1 - usual / value)
    return row.per_second * (value - usual)


def _is_notable(change: TrafficChangeRow) -> bool:
    if change.measure == Measure.TRAFFIC:
        return change.before >= MIN_STEADY_RATE
    return change.measure != Measure.SERVERS and change.after > change.before


def _lasts(change: TrafficChangeRow, row: TrafficRow) -> bool:
    """Return whether the value is still closer to the new one. A slow recovery is no marked change."""
    values = {name: count / row.responses for name, count in row.by_class.items() if row.responses}
    current = {**values, Measure.TRAFFIC: row.per_second, Measure.RESPONSE_TIME: row.response_time}
    value = current.get(change.measure)
    return value is not None and abs(value - change.after) < abs(value - change.before)
