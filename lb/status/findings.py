"""Words each fault as one finding, and selects the headline and the notes from the findings. No I/O.

The commands, the JSON and the dashboard show a finding's text once, and its cause and remedy once.

A likely cause begins as a finding with the severity OK, because a healthy site can have the same facts. If
it explains why a backend is unhealthy, `with_backends` merges the two into one finding.

A wrong cause costs more than none. So a finding states its observation first. It names a single cause only
if the facts rule out the other usual causes, and otherwise lists them.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from gossip.drain.health_query import HealthLine, Severity
from gossip.drain.thresholds import MIN_ERRORS
from gossip.text.phrases import counted, duration_text
from lb.haproxy.config.proxy import CheckRequest, Proxy
from lb.policy.plan import Server
from lb.policy.traffic.ejection_text import kept_text
from lb.policy.traffic.report import JudgeReport
from lb.policy.view import Check, CheckState
from lb.status.backends import BackendHealth, count_text, named
from lb.status.model import FindingRow, NoteKind, NoteRow, ProblemKind
from lb.status.recent_changes import PastChange
from lb.status.server_history import ServerEvent, ServerState

MAX_HEADLINE_PARTS = 3
"""Findings that the headline names. Further findings are only counted."""
MAX_NOTES = 20
"""Findings with the severity OK that the status lists. Further ones are only counted."""
MIN_REQUESTS = 10
"""Fewer requests say nothing about the application."""
MIN_OUTAGES, OUTAGE_WINDOW = 3, 600.0
"""A server is flapping if it has gone down so many times within so many seconds."""
EDIT_WINDOW = 600.0
"""Seconds for which an undone manual edit has a note."""
_READ_LOG = "read the application's log"
_HANGING = "the application hangs or waits for a dependency, or the network drops large packets"
_TEST_MTU = "if a server's HOST answers 'ping' but not 'ping -s 2000 HOST', correct the MTU"
_CLOSING = "connections fail or close without a response"
_INVALID = "responses were invalid, incomplete or too late", "search HAProxy's log for 'request failed'"
_LOST = (
    "requests lost their connection: the application has crashed, or has closed an idle connection just as "
    "HAProxy reused it",
    f"{_READ_LOG}, and raise its keep-alive timeout",
)
_END_DRAINS = "the load of the drained servers may be too much for the others, so end a drain if you can"
_AVOID_REDIRECT = (
    "set health_check to a path that responds with 200. If the application redirects to HTTPS, "
    "serve HTTPS, and make the application trust X-Forwarded-Proto"
)
_NOT_ABOUT_A_BACKEND = (
    NoteKind.SETTINGS,
    NoteKind.PEER_SETTINGS,
    NoteKind.SHARED_PORT,
    NoteKind.NETWORK,
    NoteKind.MANUAL_EDIT,
)
_HOST_REJECTED = "the application does not allow that Host, or expects TLS or the PROXY protocol"
_CHECK_REMEDIES = {
    "SOCKERR": (
        "the application may expect TLS or the PROXY protocol, or this host lacks a route, "
        "an outbound firewall rule or file descriptors"
    ),
    "L6RSP": "check that the application serves TLS on that port, with a certificate that HAProxy trusts",
    "L6TOUT": "check that the application serves TLS on that port, and is not overloaded",
    "L7RSP": f"the application may expect TLS or another protocol on that port: {_READ_LOG}",
    "L7TOUT": (
        "the application is hung or overloaded, or waits for a dependency, or the network drops large "
        f"packets: {_READ_LOG}"
    ),
}


def with_backends(
    backends: Sequence[BackendHealth], findings: Iterable[FindingRow], since: Callable[[str], int | None]
) -> tuple[FindingRow, ...]:
    """Add a finding for each unhealthy backend to `findings`, and return all of them, worst first.

    `since` returns when the outage of a backend began.
    """
    others, problems = list(findings), []
    for backend in backends:
        severity, text = backend.line
        if severity is Severity.OK:
            continue
        finding = FindingRow(
            ProblemKind.BACKEND, backend.name, text, severity=severity, since=since(backend.name)
        )
        if cause := next((each for each in others if _explains(each, backend)), None):
            others.remove(cause)
            finding = replace(finding, kind=cause.kind, cause=cause.text, remedy=cause.remedy)
        if backend.times_out_during_drain:
            finding = replace(finding, remedy="; ".join(filter(None, (_END_DRAINS, finding.remedy))))
        problems.append(finding)
    problems += (each for each in others if each.severity is not Severity.OK)
    problems.sort(key=lambda each: each.severity.rank)
    return (
        *(replace(each, is_in_headline=True) for each in problems[:MAX_HEADLINE_PARTS]),
        *problems[MAX_HEADLINE_PARTS:],
        *_limited([each for each in others if each.severity is Severity.OK]),
    )


def _limited(causes: Sequence[FindingRow]) -> Sequence[FindingRow]:
    if len(causes) <= MAX_NOTES:
        return causes
    text = f"the status lists only {MAX_NOTES} of {len(causes)} notes"
    return (*causes[:MAX_NOTES], FindingRow(causes[MAX_NOTES].kind, "", text))


def _explains(finding: FindingRow, backend: BackendHealth) -> bool:
    if finding.subject != backend.name or finding.severity is not Severity.OK:
        return False
    if finding.kind == NoteKind.FAILED_REQUESTS:
        return bool(backend.is_failing or backend.failing or backend.excess_delay)
    return finding.kind not in (NoteKind.FLAPPING, *_NOT_ABOUT_A_BACKEND)


def headline(backends: Sequence[BackendHealth], findings: Sequence[FindingRow]) -> HealthLine:
    """Return one line with the worst `findings`, and with the total of the `backends` if all are healthy."""
    parts = [each.line for each in findings if each.severity is not Severity.OK]
    if len(backends) == 1 and backends[0].line.severity is Severity.OK:
        parts.append(backends[0].line)
    elif all(each.line.severity is Severity.OK for each in backends):
        healthy, drained = sum(each.healthy for each in backends), sum(each.drained for each in backends)
        parts.append(HealthLine(Severity.OK, count_text(healthy, healthy + drained, drained)))
    texts = [part.text for part in parts[:MAX_HEADLINE_PARTS]]
    if more := len(parts) - len(texts):
        texts.append(f"{more} more")
    return HealthLine(parts[0].severity, "; ".join(texts))


def notes(findings: Iterable[FindingRow]) -> tuple[NoteRow, ...]:
    """Return the likely causes among `findings`. Those that concern the whole site come first."""
    rows = [
        NoteRow(each.kind, each.note, "" if each.kind in _NOT_ABOUT_A_BACKEND else each.subject)
        for each in findings
        if each.kind in tuple(NoteKind)
    ]
    return tuple(sorted(rows, key=lambda row: bool(row.backend)))


def backend_findings(
    backend: BackendHealth, changes: Sequence[PastChange], now: float
) -> Iterator[FindingRow]:
    """Yield why requests to `backend` fail. `changes` are those of the servers, newest first."""
    name = backend.name
    if backend.is_in_maintenance:
        remedy = "to end that, remove 'maintenance' from lb.toml and reload"
        yield FindingRow(ProblemKind.BACKEND, name, f"{name}: clients get the maintenance page", remedy)
    if backend.is_unserved and not backend.servers:
        cause, remedy = _why_no_servers(name, changes, now)
        yield FindingRow(NoteKind.NO_SERVERS, name, f"{name}: {cause}", remedy)
    if parts := [*_failure_cause(backend), *_why_not_ejected(backend)]:
        yield FindingRow(NoteKind.FAILED_REQUESTS, name, f"{name}: {parts[0]}", "; ".join(parts[1:]))
    if backend.has_only_redirects:
        text = f"{name}: a redirect passes the health check even if the application is broken"
        yield FindingRow(ProblemKind.BACKEND, name, text, _AVOID_REDIRECT)


def _why_not_ejected(backend: BackendHealth) -> Iterator[str]:
    """Yield each reason once. A slow server has its reason in its own finding."""
    by_reason = defaultdict(list)
    for server, reason in backend.kept.items():
        if server not in backend.backlogged:
            by_reason[reason].append(server)
    for reason, (first, *others) in by_reason.items():
        yield kept_text(backend.name, first, reason)
        if others:
            yield f"the same applies to {named(others)}"


def _why_no_servers(backend: str, changes: Sequence[PastChange], now: float) -> tuple[str, str]:
    last = next((each for each in changes if each.details.change.backend == backend), None)
    if last is None:
        return (
            "no agent has offered a service of exactly that name",
            "check the name, that the agents have joined, and that the application has started",
        )
    change, age = last.details.change, duration_text(now - last.at)
    return (
        f"the last server, on {change.member}, was removed {age} ago ({change.reason})",
        "read the logs of the application and the agent on that host",
    )


def _failure_cause(backend: BackendHealth) -> tuple[str, ...]:
    """Return how the requests at servers in rotation fail, and where to look. Return () if they succeed."""
    sent = backend.from_servers
    is_failing = backend.is_failing or bool(backend.failing)
    if is_failing and backend.sending_5xx:
        return "the application sends 5xx", f"read its log on {named(backend.sending_5xx)}"
    has_successes = sent.total > sent.errors
    is_hanging = backend.waiting >= MIN_REQUESTS and not has_successes
    has_other_finding = backend.down or backend.backlogged
    is_unexplained = is_failing and not has_other_finding
    is_closing = is_unexplained and sent.retried > sent.errors
    do_requests_last = sent.errors and backend.requests >= max(MIN_REQUESTS, sent.total)
    lacks_responses = sent.errors >= MIN_ERRORS and not backend.sending_5xx
    symptom, advice = _INVALID if backend.has_sent_5xx else _LOST  # HAProxy logs only its own 5xx
    unanswered = f"{backend.waiting} requests get no response"
    rules = (
        (is_hanging, f"{unanswered}; unless they are long polls, {_HANGING}", _TEST_MTU),
        (backend.excess_delay, "requests queue", "add servers or workers, or find out what has become slow"),
        (is_unexplained and sent.abandoned > sent.errors, f"clients give up waiting; {_HANGING}", _TEST_MTU),
        (is_closing and has_successes, f"{_CLOSING}, as after a crash or a restart", _READ_LOG),
        (is_closing, f"{_CLOSING}; the application expects TLS or another protocol, or crashes", _READ_LOG),
        (is_unexplained and do_requests_last, f"responses do not finish; {_HANGING}", _TEST_MTU),
        (lacks_responses and not has_other_finding, f"{sent.errors} recent {symptom}", advice),
    )
    return next(((cause, remedy) for applies, cause, remedy in rules if applies), ())


def slow_server_findings(report: JudgeReport) -> Iterator[FindingRow]:
    """Yield a finding for each slow server."""
    for name, waiting in sorted(report.backlogs.items()):
        requests = counted(waiting, "waiting request")
        text = f"{name.backend}: {name.server} is far slower than the other servers, and has {requests}"
        remedy = "check its CPU, disk and dependencies"
        if name in report.kept:
            remedy += f"; {kept_text(name.backend, name.server, report.kept[name])}"
        yield FindingRow(NoteKind.SLOW_SERVER, name.backend, text, remedy)


def edit_findings(undone_at: float | None, now: float) -> Iterator[FindingRow]:
    """Yield a finding if a manual edit of haproxy.cfg was undone recently. Times are monotonic."""
    if undone_at is not None and now < undone_at + EDIT_WINDOW:
        text = f"a manual edit of haproxy.cfg was undone {duration_text(now - undone_at)} ago"
        remedy = "the log names a copy of it; to keep such a change, put it into lb.toml or the template"
        yield FindingRow(NoteKind.MANUAL_EDIT, "", text, remedy)


def flapping_findings(events: Iterable[ServerEvent], now: float) -> Iterator[FindingRow]:
    """Yield a finding for each server that keeps going down while it is in rotation."""
    recent = (each for each in events if each.at > now - OUTAGE_WINDOW)
    outages = (each for each in recent if each.previous is ServerState.UP and each.state is ServerState.DOWN)
    for name, count in sorted(Counter(each.server for each in outages).items()):
        if count >= MIN_OUTAGES:
            text = f"{name.backend}: {name.server} went down {count} times in {duration_text(OUTAGE_WINDOW)}"
            remedy = (
                f"the application on {name.server} may keep crashing or running out of memory: read its log"
            )
            yield FindingRow(NoteKind.FLAPPING, name.backend, text, remedy)


def check_findings(
    failed: Sequence[tuple[Server, Check]], proxies: Mapping[str, Proxy]
) -> Iterator[FindingRow]:
    """Yield one finding for all servers of a backend whose health checks have `failed` in the same way."""
    groups: dict[object, list[tuple[Server, Check]]] = defaultdict(list)
    for server, check in failed:
        groups[server.backend, check.state, check.code, check.http_status].append((server, check))
    for group in groups.values():
        server, check = group[0]
        members = named(sorted({each.member for each, _ in group}))
        if check.cannot_connect:
            kind, text = NoteKind.CONNECTION, _connection_failure(server, check)
            remedy = f"run 'gossip doctor' on {server.member}"
        else:
            request = proxies[server.backend].check_request if server.backend in proxies else None
            kind = NoteKind.HEALTH_CHECK
            text, remedy = _check_failure(check, request or CheckRequest())
        yield FindingRow(kind, server.backend, f"{server.backend} on {members}: {text}", remedy)


def _connection_failure(server: Server, check: Check) -> str:
    if check.state is CheckState.REFUSED:  # perhaps by a firewall, or by another host with that address
        return f"nothing accepts connections at {server.address}"
    causes = "the host is down, a firewall blocks the port, or the application hangs"
    return f"HAProxy cannot connect to {server.address}: {causes}"


def _check_failure(check: Check, request: CheckRequest) -> tuple[str, str]:
    status = check.http_status
    if check.code != "L7STS" or status is None:
        return f"the health check fails: {check.reason}", _CHECK_REMEDIES.get(check.code, _READ_LOG)
    path = request.path.partition("?")[0]  # a query may contain a token
    result = f"the health check {request.method} {path} gets status {status}"
    if status in (400, 421):
        host = f"for the Host {request.host}" if request.host else "without a Host header"
        return f"{result} {host}", _HOST_REJECTED
    if status >= 500:
        return result, f"the application or a dependency, such as its database, fails: {_READ_LOG}"
    if status == 429:
        return result, "a rate limiter counts the checks: exempt them, or raise health_check_interval"
    if status in (401, 403):
        return result, "the path needs a login, or the application rejects the load balancer's address"
    return result, "the application lacks that path or rejects the request, or is another application"
