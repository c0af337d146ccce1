"""Judges each backend by what its clients receive. No I/O."""

import math
from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from functools import cached_property

from msgspec import Struct

from gossip.drain.health_query import HealthLine, Severity, percent
from gossip.drain.thresholds import HYSTERESIS_TIME, RECOVERED_SHARE, WINDOW
from gossip.text.phrases import counted, listed
from lb.policy.assessment import AssessedPoll, Assessments, is_failing
from lb.policy.error_rate import ErrorRates
from lb.policy.traffic.ejection_text import ejected_text
from lb.policy.traffic.report import EMPTY_REPORT, JudgeReport, Kept
from lb.policy.view import (
    NO_RESPONSES,
    CheckState,
    Responses,
    ServerName,
    Servers,
    Traffic,
)

MAX_NAMES = 3
"""Servers or hosts that one statement names. Further ones are only counted."""
ERROR_TAIL = WINDOW + 3.0
"""Seconds after a cause of errors was last seen in which its errors may still count as recent responses."""
SIMILAR_RATE_SHARE = 2 / 3
"""Servers fail alike if the lowest error rate is at least this share of the highest."""
SHARED_CAUSE = "all servers fail alike, so the cause is probably shared"


class BackendHealth(Struct, frozen=True, dict=True):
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
        sending_5xx: the servers that have recently sent a 5xx themselves; only those that stand out, if any.
        has_sent_5xx: whether clients have recently received a 5xx, from a server or from HAProxy.
        requests: the requests in flight at the servers.
        waiting: the requests at the servers that have no response header yet.
        backlogged: the servers that are far slower than the others, in rotation or ejected, sorted by name.
        times_out_during_drain: whether some servers are drained, and the checks of all others time out.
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
    times_out_during_drain: bool = False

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

    @cached_property
    def line(self) -> HealthLine:
        """The backend's severity, and a text such as "api: 0 of 2 servers healthy". The first rule wins."""
        count = count_text(self.healthy, self.servers, self.drained)
        hint = f" ({SHARED_CAUSE})" if self.fail_alike else ""
        # A server that has just gone down has caused retries. The count of healthy servers says enough.
        has_only_gone_down = self.down and not self.kept and not self.from_servers.errors
        rules = (
            (self.is_in_maintenance, Severity.WARNING, f"in maintenance, {count}"),
            (not self.healthy, Severity.CRITICAL, count + hint),
            (not self.serving, Severity.CRITICAL, f"{count}, but none gets requests"),
            (self.is_failing, Severity.CRITICAL, self._error_text() + hint),
            (self.ejected, Severity.WARNING, f"{count}, {self._ejected_text()}"),
            (self.failing and not has_only_gone_down, Severity.WARNING, self._error_text()),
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
        delay = self.excess_delay
        return f" (overloaded: requests wait {delay:.0f} s longer than usual)" if delay else ""

    def _ejected_text(self) -> str:
        return ejected_text(named(self.ejected), self.ejected, self.backlogged) if self.ejected else ""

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
        in_rotation = [name for name in self.failing if name not in self.ejected]
        if in_rotation and not self.fail_alike:
            parts.append(f"at {named(in_rotation)}")
        if self.ejected:
            parts.append(f"with {self._ejected_text()}")
        if self.down:
            parts.append(f"with {counted(self.down, 'server')} down")
        return ", ".join(parts)


class BackendJudge:
    """Combines the servers' assessments and the backends' `rates` into the health of each backend."""

    def __init__(self, rates: ErrorRates) -> None:
        self._rates = rates
        self._maintenance_seen: dict[str, float] = {}  # when each backend was last in maintenance
        self._failing_seen: dict[str, float] = {}  # when each failing backend was last above the threshold

    def health(
        self,
        names: Iterable[str],
        poll: AssessedPoll,
        in_maintenance: Set[str] = frozenset(),
        ejected: Set[ServerName] = frozenset(),
        report: JudgeReport = EMPTY_REPORT,
        removed: Container[ServerName] = (),
    ) -> list[BackendHealth]:
        """Return the health of the backends `names`, worst first. Idle `removed` servers do not count."""
        self._maintenance_seen |= dict.fromkeys(in_maintenance, poll.now)
        backends = [self._judge(name, poll, in_maintenance, ejected, report, removed) for name in names]
        return sorted(backends, key=lambda backend: (backend.line.severity.rank, backend.name))

    def _judge(
        self,
        name: str,
        poll: AssessedPoll,
        in_maintenance: Set[str],
        ejected: Set[ServerName],
        report: JudgeReport,
        removed: Container[ServerName],
    ) -> BackendHealth:
        backend, is_http = poll.backend(name), name in poll.view.backends
        servers = {
            key: each for key, each in backend.servers.items() if each.view.requests or key not in removed
        }
        recent = self._recent(name, backend.recent, poll.now)
        ejected = ejected & servers.keys()
        failing = {key for key, each in servers.items() if each.is_failing} | ejected
        states = Counter(each.view.traffic for each in servers.values())
        drained, down = states[Traffic.DRAINED] + states[Traffic.MAINTENANCE], states[Traffic.DOWN]
        serving = {key: each.view for key, each in servers.items() if each.view.traffic.gets_requests}
        passed = [server.check for server in serving.values() if server.check.state is CheckState.PASSED]
        is_failing_now = is_http and self._track_failing(name, recent, poll.now)
        fail_alike = (is_failing_now or not serving) and _fail_alike(servers, failing)
        requests = sum(each.view.requests for each in servers.values())
        has_load = requests > 0 or recent.total > 0
        suspects = failing if failing and not fail_alike else servers.keys()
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
            failing=_names(failing),
            ejected=_names(ejected),
            kept={
                each.server: report.kept.get(each, Kept.NO_EVIDENCE)
                for each in sorted(serving.keys() & failing - ejected)
            },
            excess_delay=report.overloaded.get(name, 0.0),
            fail_alike=fail_alike,
            is_on_backup=states[Traffic.BACKUP] > 0,
            is_in_maintenance=name in in_maintenance,
            has_only_redirects=bool(passed) and all(check.is_redirect for check in passed),
            from_servers=backend.recent,
            sending_5xx=_names(key for key in suspects if self._rates.has_sent_5xx(key, poll.now)),
            has_sent_5xx=self._rates.has_sent_5xx(name, poll.now),
            requests=requests,
            waiting=sum(each.waiting for each in servers.values()),
            backlogged=_names(report.backlogs.keys() & servers.keys()),
            times_out_during_drain=bool(drained) and has_load and _times_out_during_drain(servers),
        )

    def _track_failing(self, backend: str, recent: Responses, now: float) -> bool:
        """Record the recent responses of `backend`, and return whether to report it as failing."""
        if is_failing(recent):
            self._failing_seen[backend] = now
        elif not is_failing(recent, RECOVERED_SHARE):
            self._failing_seen.pop(backend, None)
        return now < self._failing_seen.get(backend, -math.inf) + HYSTERESIS_TIME

    def _recent(self, backend: str, from_servers: Responses, now: float) -> Responses:
        """Return the recent responses without those of the maintenance page, which reach no server."""
        if now < self._maintenance_seen.get(backend, -math.inf) + ERROR_TAIL:
            return from_servers
        return self._rates.recent(backend, now)


def _names(servers: Iterable[ServerName]) -> tuple[str, ...]:
    return tuple(sorted(each.server for each in servers))


def _fail_alike(servers: Assessments, failing: Set[ServerName]) -> bool:
    in_use = {
        key: each for key, each in servers.items() if each.view.is_down or each.view.traffic.gets_requests
    }
    if len(in_use) < 2:
        return False
    views = [each.view for each in in_use.values()]
    if all(view.is_down and view.check.has_failed for view in views):
        return len({(view.check.state, view.check.http_status) for view in views}) == 1
    rates = [each.recent.attempts.failure_rate for each in in_use.values()]
    # Similar rates can lie on both sides of the threshold for a failing server.
    are_similar = min(rates) >= SIMILAR_RATE_SHARE * max(rates)
    only_some_fail = 0 < len(in_use.keys() & failing) < len(in_use)
    return min(rates) > 0 and (are_similar or not only_some_fail)


def _times_out_during_drain(servers: Assessments) -> bool:
    views = [each.view for each in servers.values()]
    # gossip-lb also drains a server whose check fails. Such a drain is a result of the fault.
    others = [view for view in views if not view.is_drained or view.check.has_failed]
    return 0 < len(others) < len(views) and all(view.check.has_timed_out for view in others)


def shares(servers: Servers) -> dict[ServerName, float]:
    """Return the percentage of its backend's new requests that each serving server gets by its weight."""
    weights = {name: server.weight for name, server in servers.items() if server.traffic.gets_requests}
    totals: Counter[str] = Counter()
    for name, weight in weights.items():
        totals[name.backend] += weight
    return {name: round(100 * weight / totals[name.backend], 1) for name, weight in weights.items()}


def error_ratio(responses: Responses) -> float:
    """Return the share of errors among `responses`, from 0 to 1. It is 0 without responses."""
    return round(responses.errors / responses.total, 4) if responses.total else 0.0


def named(names: Sequence[str]) -> str:
    """Return "a", "a and b", or "a, b, c and 2 more"."""
    if len(names) > MAX_NAMES:
        return listed(names, MAX_NAMES)
    *first, last = names
    return f"{', '.join(first)} and {last}" if first else last


def count_text(healthy: int, servers: int, drained: int) -> str:
    """Return a text such as "2 of 3 servers healthy, 1 drained"."""
    if not servers:
        return "no servers"
    return f"{healthy} of {counted(servers, 'server')} healthy" + (f", {drained} drained" if drained else "")
