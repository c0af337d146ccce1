"""Chooses the fact that the first line of the status adds to its severity. No I/O.

The largest difference or change is the one that concerns the most responses per second. A host that is lost,
hangs or keeps crashing concerns its whole share of the backend's responses. An outage that has just ended
concerns all of them. Improvements are left out, and so is whatever the headline already says.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from gossip.drain.health_query import Severity
from gossip.drain.holds import Kind, Phase
from gossip.drain.thresholds import MIN_BACKLOG, MIN_COMPARED_RESPONSES, PILE_UP_FACTOR
from gossip.system.wall_clock import MILLISECONDS
from gossip.text.phrases import duration_text
from lb.policy.assessment import AssessedPoll
from lb.policy.decision import Reason
from lb.policy.plan import ServerKey
from lb.status.findings import MIN_OUTAGES, OUTAGE_WINDOW
from lb.status.model import (
    BackendRow,
    BalancerStatus,
    DifferenceRow,
    FindingRow,
    Measure,
    NoteKind,
    ServerRow,
    TrafficChangeRow,
    TrafficRow,
)
from lb.status.outages import Outage
from lb.status.traffic_text import age_text

MIN_STEADY_RATE = 2.0
"""Responses per second. Lower traffic comes and goes with single visitors."""
NEARLY_AS_LARGE = 0.8
"""Candidates of at least this share of the largest size count as equal."""
LONG_DEPLOY = 120.0
"""Seconds after which an unfinished deploy is named."""
RECENT_OUTAGE = 60.0
"""Seconds for which an outage is named after its end."""
_ACTIVE_PHASES = (Phase.DRAINING, Phase.RUNNING, Phase.CHECKING)


class _Candidate(NamedTuple):
    """A text for the first line. `size` is in responses per second. `fact` is the row that says the same."""

    text: str
    size: float = 0.0
    fact: DifferenceRow | TrafficChangeRow | FindingRow | None = None


def with_highlight(
    status: BalancerStatus,
    poll: AssessedPoll,
    hung: Container[ServerKey],
    outages: Mapping[str, Outage],
    now: float,
) -> BalancerStatus:
    """Add the highlight to `status`, and mark the facts that are stated. `now` is in seconds since 1970."""
    lost = list(_lost_hosts(status, hung, now))
    candidates = [
        *_outages(status, outages, {backend for backend, _ in lost}, poll.now),
        *_hosts(status, poll, lost),
        *_differences(status),
        *_changes(status, now),
    ]
    if status.caveat or not candidates:
        chosen = _Candidate(status.caveat or _long_deploy(status, now))
    else:
        # If one server explains a change, both are about equally large. The server says more.
        largest = max(each.size for each in candidates)
        chosen = next(each for each in candidates if each.size >= NEARLY_AS_LARGE * largest)
    return replace(
        status,
        highlight=chosen.text,
        findings=tuple(_mark_finding(each, chosen) for each in status.findings),
        servers=tuple(_mark_differences(each, chosen) for each in status.servers),
        backends=tuple(_mark_changes(each, chosen) for each in status.backends),
    )


def _mark_finding(finding: FindingRow, chosen: _Candidate) -> FindingRow:
    return replace(finding, detail=finding.remedy) if finding is chosen.fact else finding


def _mark_differences(server: ServerRow, chosen: _Candidate) -> ServerRow:
    row = server.recent_traffic
    if row is None or not row.differences:
        return server
    marked = (
        replace(each, is_stated=each is chosen.fact or (server.is_failing and each.measure == Measure.ERRORS))
        for each in row.differences
    )
    return replace(server, recent_traffic=replace(row, differences=tuple(marked)))


def _mark_changes(backend: BackendRow, chosen: _Candidate) -> BackendRow:
    row, is_failing = backend.recent_traffic, backend.is_failing or bool(backend.failing_servers)
    if row is None:
        return backend
    marked = (
        replace(each, is_stated=each is chosen.fact or (is_failing and each.measure == Measure.ERRORS))
        for each in row.changes
    )
    return replace(backend, recent_traffic=replace(row, changes=tuple(marked)))


def _long_deploy(status: BalancerStatus, now: float) -> str:
    for hold in status.holds:
        is_long = now >= hold.since / MILLISECONDS + LONG_DEPLOY
        if hold.kind == Kind.DEPLOY and hold.phase in _ACTIVE_PHASES and is_long:
            return f"the deploy on {hold.member} has not ended after {age_text(hold.since, now)}"
    return ""


def _outages(
    status: BalancerStatus, outages: Mapping[str, Outage], with_lost_host: Container[str], now: float
) -> Iterator[_Candidate]:
    """Yield the outages that have just ended. `now` is on the monotonic clock."""
    for backend in status.backends:
        outage, row = outages.get(backend.name), backend.recent_traffic
        if outage is None or row is None or backend.severity is Severity.CRITICAL:
            continue
        if backend.is_in_maintenance:  # it may still have no server
            continue
        # A lost host says more than the errors that it has caused.
        are_errors_news = _is_news(backend.severity, Measure.ERRORS) and backend.name not in with_lost_host
        has_failed_requests = now < outage.failed_at + RECENT_OUTAGE
        if now < outage.no_server_at + RECENT_OUTAGE:
            text = f"{backend.name} had no server in rotation {duration_text(now - outage.no_server_at)} ago"
            if has_failed_requests:
                text += ", and requests failed"
        elif has_failed_requests and are_errors_news:
            text = f"{backend.name} has just recovered from failing requests"
        else:
            continue
        yield _Candidate(text, _peak_rate(row))


def _peak_rate(row: TrafficRow) -> float:
    """Return the highest known responses per second. The traffic may have fallen since an overload."""
    changes = (each for each in row.changes if each.measure == Measure.TRAFFIC)
    return max([row.per_second, *(max(each.before, each.after) for each in changes)])


def _hosts(
    status: BalancerStatus, poll: AssessedPoll, lost: Iterable[tuple[str, str]]
) -> Iterator[_Candidate]:
    """Yield the faults of single hosts that change no severity, because the other hosts serve."""
    flapping = (each for each in status.findings if each.kind == NoteKind.FLAPPING)
    faults = [(each.subject, _Candidate(each.text, fact=each)) for each in flapping]
    faults += ((backend, _Candidate(text)) for backend, text in lost)
    backends = {each.name: each for each in status.backends if each.severity is not Severity.CRITICAL}
    for name, each in backends.items():
        if each.severity is Severity.OK:  # otherwise the headline may say that requests pile up
            faults += ((name, _Candidate(text)) for text in _pile_ups(name, poll))
            faults += ((name, _Candidate(text)) for text in _unfinished_responses(name, poll))
    for name, candidate in faults:
        if (backend := backends.get(name)) is not None:
            yield candidate._replace(size=(backend.responses_per_second or 0) / max(1, backend.servers))


def _lost_hosts(status: BalancerStatus, hung: Container[ServerKey], now: float) -> Iterator[tuple[str, str]]:
    """Yield the backend and a text for each server that is lost, hangs, or keeps being removed."""
    recent = [each for each in status.changes if now < each.at / MILLISECONDS + OUTAGE_WINDOW]
    latest = {each.server: each for each in reversed(recent)}
    counts = Counter(each.server for each in recent if each.what == "removed")
    for name, count in counts.items():
        backend, last = name.partition("/")[0], latest[name]
        if count >= MIN_OUTAGES:
            times = f"{count} times in {duration_text(OUTAGE_WINDOW)}"
            yield backend, f"{last.member} was removed from {backend} {times}"
        elif last.what == "removed" and last.reason == Reason.FAILED:
            age = age_text(last.at, now)
            yield backend, f"{last.member} has failed, and was removed from {backend} {age} ago"
    for server in status.servers:
        if server.gossip == "failed":
            yield server.backend, f"the agent of {server.member} has failed"
        elif (server.member, server.backend, server.instance) in hung:
            yield server.backend, f"{server.member} has stopped responding in {server.backend}"


def _pile_ups(backend: str, poll: AssessedPoll) -> Iterator[str]:
    """Yield a text for each server that is so slow that it has too few response times to compare."""
    # Do not compare with an idle server, because the requests of the other servers may be long polls.
    assessed = poll.backend(backend).servers.items()
    servers = {name: each for name, each in assessed if each.waiting or each.recent.total}
    of_all = sum(each.waiting for each in servers.values())
    for name, server in servers.items():
        if server.waiting < MIN_BACKLOG or server.recent.total >= MIN_COMPARED_RESPONSES or len(servers) < 2:
            continue
        if server.waiting >= PILE_UP_FACTOR * (of_all - server.waiting) / (len(servers) - 1):
            yield f"{server.waiting} requests wait for a response from {name.server} in {backend}"


def _unfinished_responses(backend: str, poll: AssessedPoll) -> Iterator[str]:
    """Yield a text for each server that sends only headers, as when the network drops large packets."""
    servers = poll.backend(backend).servers
    unfinished = {name: each.view.unfinished_responses(each.waiting) for name, each in servers.items()}
    # A peer that finishes its responses shows that they are not all streams.
    of_peers = [unfinished[name] for name, each in servers.items() if each.recent.timed]
    if not of_peers:
        return
    limit = max(MIN_BACKLOG, PILE_UP_FACTOR * max(of_peers))
    for name, server in servers.items():
        if server.recent.total >= MIN_COMPARED_RESPONSES and unfinished[name] >= limit:
            yield f"{unfinished[name]} responses from {name.server} in {backend} have not finished"


def _differences(status: BalancerStatus) -> Iterator[_Candidate]:
    severities = {backend.name: backend.severity for backend in status.backends}
    for server in status.servers:
        row = server.recent_traffic
        if row is None or server.is_failing:
            continue
        for each in row.differences:
            if _is_news(severities.get(server.backend), each.measure):
                text = f"{server.member} differs in {server.backend} ({each.text})"
                yield _Candidate(text, _concerned(row, each.measure, each.peers, each.own), each)


def _changes(status: BalancerStatus, now: float) -> Iterator[_Candidate]:
    # One slow server raises the mean of all responses, so that change would seem larger than its cause.
    differences = ((server.backend, each.measure) for server in status.servers for each in server.differences)
    with_slow_server = {backend for backend, measure in differences if measure == Measure.RESPONSE_TIME}
    for backend in status.backends:
        row = backend.recent_traffic
        if row is None:
            continue
        for change in row.changes:
            if change.measure == Measure.RESPONSE_TIME and backend.name in with_slow_server:
                continue
            if _is_news(backend.severity, change.measure) and _is_notable(change) and _lasts(change, row):
                text = f"{change.text} in {backend.name} ({age_text(change.at, now)} ago)"
                yield _Candidate(text, _concerned(row, change.measure, change.before, change.after), change)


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
