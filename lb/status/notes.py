"""Words the status's notes: likely causes of an incident, each with its remedy. No I/O.

A note changes no severity, exit code or readiness, because a healthy site can have the same facts. Two load
balancers, for example, may differ on purpose. `lb.status.reporter` gathers the facts when a command asks.

A wrong cause costs more than none. So a note states its observation first. It names a single cause only if
the facts rule out the other usual causes, and otherwise lists them.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from gossip.text.phrases import counted, duration_text
from lb.haproxy.config.proxy import CheckRequest, Proxy
from lb.policy.error_rate import MIN_ERRORS
from lb.policy.plan import Server
from lb.policy.traffic.findings import WAIT_ADVICE, Findings
from lb.policy.view import Check, CheckState
from lb.status.backends import KEPT_BECAUSE, BackendHealth, named
from lb.status.model import NoteKind, NoteRow
from lb.status.recent_changes import PastChange
from lb.status.server_history import ServerEvent, ServerState

MAX_NOTES = 20
MIN_REQUESTS = 10
"""Fewer requests say nothing about the application."""
MIN_OUTAGES, OUTAGE_WINDOW = 3, 600.0
"""A server is flapping if it has gone down so many times within so many seconds."""
_READ_LOG = "read the application's log"
_HANGING = (
    "the application hangs or waits for a dependency, or the network drops large packets; "
    "if a server's HOST answers 'ping' but not 'ping -s 2000 HOST', correct the MTU"
)
_CLOSING = "connections to the servers fail or close without a response"
_INVALID = "responses were invalid, incomplete or too late; search HAProxy's log for 'request failed'"
_LOST = (
    "requests lost their connection: the application has crashed, or has closed an idle connection just as "
    "HAProxy reused it; read the application's log, and raise its keep-alive timeout"
)
_CHECK_REMEDIES = {
    "SOCKERR": (
        "the application may expect TLS or the PROXY protocol, or this host lacks a route, "
        "an outbound firewall rule or file descriptors"
    ),
    "L6RSP": "check that the application serves TLS on that port, with a certificate that HAProxy trusts",
    "L6TOUT": "check that the application serves TLS on that port, and is not overloaded",
    "L7RSP": f"the application may expect TLS or another protocol on that port: {_READ_LOG}",
    "L7TOUT": f"the application is hung or overloaded, or waits for a dependency: {_READ_LOG}",
}


def traffic_notes(
    backends: Sequence[BackendHealth], changes: Sequence[PastChange], now: float
) -> Iterator[NoteRow]:
    """Yield notes on why requests fail. `changes` are those of the servers, newest first."""
    for backend in backends:
        if backend.is_unserved and not backend.servers:
            text = f"{backend.name} has no servers; {_why_no_servers(backend.name, changes, now)}"
            yield NoteRow(NoteKind.NO_SERVERS, text, backend.name)
        if cause := _failure_cause(backend):
            yield NoteRow(NoteKind.FAILED_REQUESTS, f"{backend.name}: {cause}", backend.name)


def _why_no_servers(backend: str, changes: Sequence[PastChange], now: float) -> str:
    last = next((each for each in changes if each.details.change.backend == backend), None)
    if last is None:
        return (
            "no agent has offered a service of exactly that name: the name may differ, "
            "the agents may not have joined, or the application may not have started"
        )
    change = last.details.change
    return (
        f"the last server, on {change.member}, was removed {duration_text(now - last.at)} ago "
        f"({change.reason}); read the logs of the application and the agent on that host"
    )


def _failure_cause(backend: BackendHealth) -> str:
    """Return how the requests at servers in rotation fail, and where to look. Return "" if they succeed."""
    sent = backend.from_servers
    is_failing = backend.is_failing or bool(backend.failing)
    if is_failing and backend.sending_5xx:
        return f"the application sends 5xx; read its log on {named(backend.sending_5xx)}"
    has_successes = sent.total > sent.errors
    is_hanging = backend.waiting >= MIN_REQUESTS and not has_successes
    has_other_note = backend.down or backend.backlogged
    is_unexplained = is_failing and not has_other_note
    is_closing = is_unexplained and sent.retried > sent.errors
    do_requests_last = backend.requests >= max(MIN_REQUESTS, sent.total)
    lacks_responses = sent.errors >= MIN_ERRORS and not backend.sending_5xx
    symptom = _INVALID if backend.has_sent_5xx else _LOST  # HAProxy logs only the failures that it answers
    rules = (
        (is_hanging, f"{backend.waiting} requests get no response; unless they are long polls, {_HANGING}"),
        (backend.excess_delay, "requests queue; add servers or workers, or find out what has become slow"),
        (is_unexplained and sent.abandoned > sent.errors, f"clients give up waiting; {_HANGING}"),
        (is_closing and has_successes, f"{_CLOSING}, as after a crash or a restart; {_READ_LOG}"),
        (is_closing, f"{_CLOSING}; the application expects TLS or another protocol, or crashes; {_READ_LOG}"),
        (is_unexplained and do_requests_last and sent.errors, f"responses do not finish; {_HANGING}"),
        (lacks_responses and not has_other_note, f"{sent.errors} recent {symptom}"),
    )
    return next((text for applies, text in rules if applies), "")


def finding_notes(findings: Findings, now: float) -> Iterator[NoteRow]:
    """Yield a note for each slow server and each short outage. `now` is on the monotonic clock."""
    for name, waiting in sorted(findings.backlogs.items()):
        text = (
            f"{name.backend}: {name.server} is far slower than the other servers, and has "
            f"{counted(waiting, 'waiting request')}; check its CPU, disk and dependencies"
        )
        if name in findings.kept:
            text += f". It is not ejected, because {KEPT_BECAUSE[findings.kept[name]]}"
        yield NoteRow(NoteKind.SLOW_SERVER, text, name.backend)
    for backend, outage in sorted(findings.short_outages.items()):
        text = (
            f"{backend}: {duration_text(now - outage.ended_at)} ago, {counted(outage.failed, 'request')} "
            f"failed while no server was up for {outage.seconds:.2g} s; {WAIT_ADVICE}"
        )
        yield NoteRow(NoteKind.SHORT_OUTAGE, text, backend)


def flapping_notes(events: Iterable[ServerEvent], now: float) -> Iterator[NoteRow]:
    """Yield a note for each server that keeps going down while it is in rotation."""
    recent = (each for each in events if each.at > now - OUTAGE_WINDOW)
    outages = (each for each in recent if each.previous is ServerState.UP and each.state is ServerState.DOWN)
    for name, count in sorted(Counter(each.server for each in outages).items()):
        if count >= MIN_OUTAGES:
            text = (
                f"{name.backend}: {name.server} went down {count} times in {duration_text(OUTAGE_WINDOW)}; "
                f"the application may keep crashing or running out of memory: {_READ_LOG}"
            )
            yield NoteRow(NoteKind.FLAPPING, text, name.backend)


def check_notes(failed: Sequence[tuple[Server, Check]], proxies: Mapping[str, Proxy]) -> Iterator[NoteRow]:
    """Yield one note for all servers of a backend whose health checks have `failed` in the same way."""
    groups: dict[object, list[tuple[Server, Check]]] = defaultdict(list)
    for server, check in failed:
        groups[server.backend, check.state, check.code, check.http_status].append((server, check))
    for group in groups.values():
        server, check = group[0]
        members = named(sorted({each.member for each, _ in group}))
        if check.cannot_connect:
            kind, text = NoteKind.CONNECTION, _connection_failure(server, check)
        else:
            request = proxies[server.backend].check_request if server.backend in proxies else None
            kind, text = NoteKind.HEALTH_CHECK, _check_failure(check, request or CheckRequest())
        yield NoteRow(kind, f"{server.backend} on {members}: {text}", server.backend)


def _connection_failure(server: Server, check: Check) -> str:
    if check.state is CheckState.REFUSED:
        symptom = f"the host responds, but nothing accepts connections at {server.address}"
        causes = "the application is stopped, or listens elsewhere"
    else:
        symptom = f"HAProxy cannot connect to {server.address}"
        causes = "the host is down, a firewall blocks the port, or the application hangs"
    return f"{symptom}: {causes}; run 'gossip doctor' on {server.member}"


def _check_failure(check: Check, request: CheckRequest) -> str:
    status = check.http_status
    if check.code != "L7STS" or status is None:
        return f"the health check fails: {check.reason}; {_CHECK_REMEDIES.get(check.code, _READ_LOG)}"
    path = request.path.partition("?")[0]  # a query may contain a token
    result = f"the health check {request.method} {path} gets status {status}"
    if status in (400, 421):
        host = f"for the Host {request.host}" if request.host else "without a Host header"
        return (
            f"{result} {host}; the application does not allow that Host, or expects TLS or the PROXY protocol"
        )
    if status >= 500:
        return f"{result}; the application or a dependency, such as its database, fails: {_READ_LOG}"
    if status == 429:
        return f"{result}; a rate limiter counts the checks: exempt them, or raise health_check_interval"
    if status in (401, 403):
        return f"{result}; the path needs a login, or the application rejects the load balancer's address"
    return f"{result}; the application lacks that path or rejects the request, or is another application"
