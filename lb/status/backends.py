"""Judges each backend by what its clients receive, and words the headline of the displays. No I/O."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set

from msgspec import Struct

from gossip.drain.health_query import HealthLine, Severity, percent, worst_first
from gossip.text.phrases import counted, listed
from lb.policy.error_rate import WINDOW, ErrorRates, is_failing
from lb.policy.traffic.findings import NO_FINDINGS, Findings, Kept
from lb.policy.view import (
    NO_RESPONSES,
    CheckState,
    Responses,
    ServerName,
    Servers,
    ServerView,
    Traffic,
    WorkerView,
)

MAX_HEADLINE_PARTS = 3
"""Problems that the headline names. Further problems are only counted."""
MAX_NAMES = 3
"""Servers or hosts that one statement names. Further ones are only counted."""
ERROR_TAIL = WINDOW + 3.0
"""Seconds after a cause of errors was last seen in which its errors may still count as recent responses."""
RECOVERED_SHARE, HYSTERESIS_TIME = 0.01, 60.0
"""A failing backend recovers below this share of errors, or after so many seconds below the usual threshold.

Otherwise, an error rate near the threshold would change the severity every few seconds.
"""
SHARED_CAUSE = "all servers fail alike, so the cause is probably shared"
KEPT_BECAUSE = {
    Kept.OFF: "ejection is off; if the backend can spare a host, set eject = true in [lb.backend.NAME]",
    Kept.AFFINITY: "clients are tied to it, and it may still serve some of them",
    Kept.WARMING_UP: "it is new, and may be warming up",
    Kept.OVERLOAD: "the other servers cannot carry its load",
    Kept.NO_GAIN: "the other servers failed requests while it was ejected",
    Kept.NEEDED: "too few servers would remain",
    Kept.LIMIT: "other ejections use up max_unavailable",
    Kept.NO_EVIDENCE: "nothing shows that the other servers would do better",
}


class BackendHealth(Struct, frozen=True):
    """One backend, with all servers that HAProxy has in it, including those that the operator has configured.

    Each server is `healthy`, `drained` or `down`. An unused backup server and a server with weight 0 are
    healthy, but are not `serving`.

    Attributes:
        recent: the responses that clients have received recently. None for a TCP service.
        is_failing: whether a clear share of the backend's recent requests has failed.
        failing: the servers that are ejected, clearly worse than the others or mostly fail, sorted by name.
        kept: why each failing server that gets requests is not ejected.
        excess_delay: the seconds that requests wait longer than usual, or 0 if that is no overload.
        fail_alike: whether there are several servers, and all have the same fault.
        working: the number of serving servers that are not `failing`.
        slow: the number of serving servers whose last health check has timed out.
        from_servers: the sum of the servers' recent counts, without HAProxy's own responses.
        sending_5xx: the servers that have recently sent a 5xx themselves; only `failing` servers, if any.
        has_sent_5xx: whether clients have recently received a 5xx, from a server or from HAProxy.
        requests: the requests in flight at the servers.
        waiting: the requests at the servers that have no response header yet.
        backlogged: the servers that are far slower than the others, in rotation or ejected, sorted by name.
    """

    name: str
    healthy: int
    drained: int
    down: int
    serving: int
    working: int
    slow: int
    recent: Responses | None
    is_failing: bool
    failing: tuple[str, ...]
    ejected: tuple[str, ...]
    kept: Mapping[str, Kept]
    excess_delay: float
    fail_alike: bool
    is_on_backup: bool
    is_in_maintenance: bool
    has_only_redirects: bool  # every health check that passes gets a redirect
    from_servers: Responses = NO_RESPONSES
    sending_5xx: tuple[str, ...] = ()
    has_sent_5xx: bool = False
    requests: int = 0
    waiting: int = 0
    backlogged: tuple[str, ...] = ()

    @property
    def servers(self) -> int:
        """The number of all servers."""
        return self.healthy + self.drained + self.down

    @property
    def is_unserved(self) -> bool:
        """Whether clients need a server, and none gets requests."""
        return not self.serving and not self.is_in_maintenance

    @property
    def is_overloaded(self) -> bool:
        """Whether requests queue on most servers, or would if a failing server were ejected."""
        return self.excess_delay > 0 or Kept.OVERLOAD in self.kept.values()

    @property
    def line(self) -> HealthLine:
        """The backend's severity, and a text such as "api: 0 of 2 servers healthy". The first rule wins."""
        count = _count_text(self.healthy, self.servers, self.drained)
        hint = f" ({SHARED_CAUSE})" if self.fail_alike else ""
        rules = (
            (self.is_in_maintenance, Severity.WARNING, f"in maintenance, {count}"),
            (not self.healthy, Severity.CRITICAL, count + hint),
            (not self.serving, Severity.CRITICAL, f"{count}, but none gets requests"),
            (self.is_failing, Severity.CRITICAL, self._error_text() + hint),
            (self.ejected, Severity.WARNING, f"{count}, {self._ejected_text()}"),
            (self.failing, Severity.WARNING, self._error_text()),
            (self.slow, Severity.WARNING, f"the health check times out at {counted(self.slow, 'server')}"),
            (self.excess_delay or self.backlogged, Severity.WARNING, count),
            (self.is_on_backup, Severity.WARNING, f"{count}, only backups in use"),
            (self.has_only_redirects, Severity.WARNING, f"{count}, but the health check gets only redirects"),
            (self.down, Severity.WARNING, count),
        )
        for applies, severity, text in rules:
            if applies:
                return HealthLine(
                    severity, f"{self.name}: {text}{self._backlog_text()}{self._overload_text()}"
                )
        return HealthLine(Severity.OK, f"{self.name}: {count}")

    def _overload_text(self) -> str:
        if self.excess_delay:
            return f" (overloaded: requests wait {self.excess_delay:.0f} s longer than usual)"
        return " (not ejected, because the other servers would be overloaded)" if self.is_overloaded else ""

    def _ejected_text(self) -> str:
        reasons = {"being slow" if name in self.backlogged else "failing requests" for name in self.ejected}
        return f"{named(self.ejected)} ejected for {' or '.join(sorted(reasons))}" if self.ejected else ""

    def _backlog_text(self) -> str:
        in_rotation = [name for name in self.backlogged if name not in self.ejected]
        return f", requests pile up at {named(in_rotation)}" if in_rotation else ""

    def _error_text(self) -> str:
        recent = self.recent or Responses()
        if recent.abandoned > recent.total:
            parts = [f"clients gave up on {percent(recent.attempts.failure_rate)} of recent requests"]
        elif recent.errors:
            parts = [f"{percent(error_ratio(recent))} of recent requests failed"]
        else:
            parts = ["requests are retried or cancelled"]
        if in_rotation := [name for name in self.failing if name not in self.ejected]:
            parts.append(f"at {named(in_rotation)}")
        if self.ejected:
            parts.append(f"with {named(self.ejected)} now ejected")
        if self.down:
            parts.append(f"with {counted(self.down, 'server')} down")
        return ", ".join(parts)


class BackendJudge:
    """Combines a view of HAProxy with the error `rates` into the health of each backend."""

    def __init__(self, rates: ErrorRates) -> None:
        self._rates = rates
        self._maintenance_seen: dict[str, float] = {}  # when each backend was last in maintenance
        self._failing_seen: dict[str, float] = {}  # when each failing backend was last above the threshold

    def health(
        self,
        names: Iterable[str],
        view: WorkerView,
        in_maintenance: Set[str],
        now: float,
        ejected: Set[ServerName] = frozenset(),
        findings: Findings = NO_FINDINGS,
    ) -> list[BackendHealth]:
        """Return the health of the backends `names`, worst first."""
        self._maintenance_seen |= dict.fromkeys(in_maintenance, now)
        servers: dict[str, dict[ServerName, ServerView]] = defaultdict(dict)
        for name, server in view.servers.items():
            servers[name.backend][name] = server
        backends = [
            self._judge(
                name,
                servers[name],
                ejected & servers[name].keys(),
                findings,
                now,
                is_http=name in view.backends,
                is_in_maintenance=name in in_maintenance,
            )
            for name in names
        ]
        return sorted(backends, key=lambda backend: (backend.line.severity.rank, backend.name))

    def _judge(
        self,
        name: str,
        servers: Servers,
        ejected: Set[ServerName],
        findings: Findings,
        now: float,
        *,
        is_http: bool,
        is_in_maintenance: bool,
    ) -> BackendHealth:
        from_servers = sum((self._rates.recent(each, now) for each in servers), NO_RESPONSES)
        recent = self._recent(name, from_servers, now)
        failing = self._rates.failing(servers, now) | ejected
        states = Counter(server.traffic for server in servers.values())
        drained, down = states[Traffic.DRAINED] + states[Traffic.MAINTENANCE], states[Traffic.DOWN]
        serving = {each: server for each, server in servers.items() if server.traffic.gets_requests}
        passed = [server.check for server in serving.values() if server.check.state is CheckState.PASSED]
        sending_5xx = (each for each in failing or servers if self._rates.has_sent_5xx(each, now))
        is_failing_now = is_http and self._track_failing(name, recent, now)
        return BackendHealth(
            name,
            healthy=len(servers) - drained - down,
            drained=drained,
            down=down,
            serving=len(serving),
            working=len(serving.keys() - failing),
            slow=sum(server.check.has_timed_out for server in serving.values()),
            recent=recent if is_http else None,
            is_failing=is_failing_now,
            failing=tuple(sorted(each.server for each in failing)),
            ejected=tuple(sorted(each.server for each in ejected)),
            kept={
                each.server: findings.kept.get(each, Kept.NO_EVIDENCE)
                for each in sorted(serving.keys() & failing - ejected)
            },
            excess_delay=findings.overloaded.get(name, 0.0),
            fail_alike=(is_failing_now or not serving) and self._fail_alike(servers, failing, now),
            is_on_backup=states[Traffic.BACKUP] > 0,
            is_in_maintenance=is_in_maintenance,
            has_only_redirects=bool(passed) and all(check.is_redirect for check in passed),
            from_servers=from_servers,
            sending_5xx=tuple(sorted(each.server for each in sending_5xx)),
            has_sent_5xx=self._rates.has_sent_5xx(name, now),
            requests=sum(server.requests for server in servers.values()),
            waiting=sum(map(self._rates.waiting, servers)),
            backlogged=tuple(sorted(each.server for each in findings.backlogs if each in servers)),
        )

    def _track_failing(self, backend: str, recent: Responses, now: float) -> bool:
        """Record the recent responses of `backend`, and return whether to report it as failing."""
        if is_failing(recent):
            self._failing_seen[backend] = now
        elif not is_failing(recent, RECOVERED_SHARE):
            self._failing_seen.pop(backend, None)
        return now < self._failing_seen.get(backend, -math.inf) + HYSTERESIS_TIME

    def _fail_alike(self, servers: Servers, failing: Set[ServerName], now: float) -> bool:
        in_use = {name: each for name, each in servers.items() if each.is_down or each.traffic.gets_requests}
        if len(in_use) < 2:
            return False
        if all(each.is_down and each.check.has_failed for each in in_use.values()):
            return len({(each.check.state, each.check.http_status) for each in in_use.values()}) == 1
        some_are_worse = 0 < len(in_use.keys() & failing) < len(in_use)
        return not some_are_worse and all(self._rates.recent(name, now).attempts.failed for name in in_use)

    def _recent(self, backend: str, from_servers: Responses, now: float) -> Responses:
        """Return the recent responses without those of the maintenance page, which reach no server."""
        if now < self._maintenance_seen.get(backend, -math.inf) + ERROR_TAIL:
            return from_servers
        return self._rates.recent(backend, now)


def shares(servers: Servers) -> dict[ServerName, float]:
    """Return the percentage of its backend's new requests that each serving server gets by its weight."""
    weights = {name: server.weight for name, server in servers.items() if server.traffic.gets_requests}
    totals: Counter[str] = Counter()
    for name, weight in weights.items():
        totals[name.backend] += weight
    return {name: round(100 * weight / totals[name.backend], 1) for name, weight in weights.items()}


def headline(backends: Sequence[BackendHealth], others: Iterable[HealthLine]) -> HealthLine:
    """Return one line about traffic: the backends that have a problem, or else the total of all backends.

    `others` are problems that are not about the servers of one backend. The worst problem comes first.
    """
    lines = [backend.line for backend in backends]
    problems = [line for line in lines if line.severity is not Severity.OK]
    parts = worst_first([*(problems or _total(backends)), *others])
    texts = [part.text for part in parts[:MAX_HEADLINE_PARTS]]
    if more := len(parts) - len(texts):
        texts.append(f"{more} more")
    return HealthLine(parts[0].severity, "; ".join(texts))


def error_ratio(responses: Responses) -> float:
    """Return the share of errors among `responses`, from 0 to 1. It is 0 without responses."""
    return round(responses.errors / responses.total, 4) if responses.total else 0.0


def named(names: Sequence[str]) -> str:
    """Return "a", "a and b", or "a, b, c and 2 more"."""
    if len(names) > MAX_NAMES:
        return listed(names, MAX_NAMES)
    *first, last = names
    return f"{', '.join(first)} and {last}" if first else last


def _total(backends: Sequence[BackendHealth]) -> list[HealthLine]:
    if len(backends) == 1:
        return [backends[0].line]
    healthy, drained = sum(each.healthy for each in backends), sum(each.drained for each in backends)
    return [HealthLine(Severity.OK, _count_text(healthy, healthy + drained, drained))]


def _count_text(healthy: int, servers: int, drained: int) -> str:
    if not servers:
        return "no servers"
    return f"{healthy} of {counted(servers, 'server')} healthy" + (f", {drained} drained" if drained else "")
