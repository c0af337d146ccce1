"""Decides the reports for `gossip.drain.hold_query`. This module does no I/O.

A `HoldInquiry` lasts over all the queries that ask one question for one hold, because some facts take time to
establish: that no request is left, and that a health check has run since the question was first asked.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from gossip.drain import protocol
from gossip.drain.hold_query import (
    MAX_BACKENDS,
    MAX_REASON,
    Counters,
    HoldRequest,
    Question,
    Report,
    Verdict,
    tags_digest,
)
from gossip.drain.holds import Phase, Target, holds_in
from gossip.drain.targets import all_targets
from lb.drain.leave_progress import IDLE_POLLS, RELEASE_TIME, StickyClients
from lb.drain.turn_report import deploys_in, turn_report
from lb.policy.health import Health
from lb.policy.holds import covers
from lb.policy.observations import fact_of
from lb.policy.plan import (
    NO_BACKEND,
    NOT_CONFIGURED,
    MemberFact,
    Registration,
    Server,
    as_if_undrained,
    read_registrations,
)
from lb.policy.reconciler import Reconciler
from lb.policy.rules import DrainReason
from lb.policy.usage import ServerUsage, Traffic, Usage

TOO_FEW = "the backend would have fewer healthy servers than min_servers"
CHECK_MARGIN = 1.1
"""A factor on the check interval, for a load balancer that spreads its checks or starts one late."""


class FreshCheck:
    """Finds out when a server has passed a health check that began after this object's first poll."""

    def __init__(self) -> None:
        self._idle_at: float | None = None  # when no check was in progress; every later check is fresh
        self._is_fresh = False

    def has_passed(self, server: ServerUsage, now: float) -> bool:
        """Take one poll of the server."""
        if server.health.is_down and server.traffic is Traffic.DOWN:
            self._is_fresh = True  # only a later check can bring it UP
        elif server.traffic is Traffic.MAINTENANCE:
            self._idle_at, self._is_fresh = None, False  # it is not being checked
        elif not server.is_checking:
            self._idle_at = now if self._idle_at is None else self._idle_at
            self._is_fresh |= now >= self._idle_at + server.check_interval * CHECK_MARGIN
        return self._is_fresh and server.health.is_up and not server.is_failing


class HoldInquiry:
    """One question of one member. If `is_legacy`, it came as `protocol.USE`, which promises less."""

    def __init__(self, member: str, *, is_legacy: bool = False) -> None:
        self.member = member
        self.idle_polls = 0
        self._is_legacy = is_legacy
        self._sticky_clients = StickyClients()
        self._checks: dict[Server, FreshCheck] = {}

    def report(
        self, request: HoldRequest, decisions: Reconciler, usage: Usage | None, now: float, blocker: str = ""
    ) -> Report:
        """Return the report as of `now`.

        Args:
            request: the member's latest request.
            decisions: the policy.
            usage: a poll of the load balancer; None if it failed, or if `needs_usage` is false.
            now: monotonic seconds.
            blocker: why the load balancer applies no changes, if it does not.
        """
        member = decisions.member(self.member)
        if member is None or request.tags not in (None, tags_digest(member.tags)):
            return Report(Verdict.PENDING, "this host's tags have not arrived yet")
        fact = as_if_undrained(fact_of(member))
        registrations, rejections = read_registrations(fact, decisions.config)
        mine = [each for each in registrations if covers(request.targets, each, fact.tags, decisions.config)]
        # A server that the member no longer advertises may still be configured, and have requests.
        servers = [
            each
            for each in decisions.plan.servers
            if each.member == self.member and covers(request.targets, each, fact.tags, decisions.config)
        ]
        backends = sorted({each.backend for each in mine} | {each.backend for each in servers})
        rejected = "; ".join(
            str(each) for each in rejections if each.reason not in (NO_BACKEND, NOT_CONFIGURED)
        )
        if not rejected:  # a service without containers has no server for now
            backends = sorted(
                {*backends, *({t.service for t in request.targets} & {*decisions.config.backends})}
            )
        if not backends:
            report = Report(Verdict.NOT_MINE, rejected)
        elif request.question is Question.SERVERS:
            report = Report(Verdict.YES)
        elif request.question is Question.TURN:
            report = turn_report(self.member, request, backends, decisions, now)
        elif usage is None:
            report = Report(Verdict.PENDING, "the proxy does not respond")
        elif request.question is Question.DRAIN:
            report = self._drain_report(request, fact, servers, decisions, usage, now)
        else:
            report = self._use_report(mine, servers, backends, decisions, usage, now)
        reason = blocker if blocker and report.verdict is Verdict.PENDING else report.reason
        return replace(report, reason=reason[:MAX_REASON], backends=tuple(backends[:MAX_BACKENDS]))

    def _drain_report(
        self,
        request: HoldRequest,
        fact: MemberFact,
        servers: Sequence[Server],
        decisions: Reconciler,
        usage: Usage,
        now: float,
    ) -> Report:
        found = {
            each: usage[each.backend, each.name] for each in servers if (each.backend, each.name) in usage
        }
        serving = [server for server, each in found.items() if each.traffic.is_usable]
        ending = [each for server, each in found.items() if server not in serving]
        requests = sum(each.requests + each.old_requests for each in ending)
        is_forbidden = any(hold.forbids_traffic for hold in holds_in(fact.tags) if hold.id == request.id)
        unapplied = (
            serving
            if not is_forbidden
            else [s for s in found if s in serving or s.key not in decisions.draining]
        )
        idle_polls, self.idle_polls = self.idle_polls, 0
        if any(server.key not in decisions.last_servers or is_forbidden for server in unapplied):
            self._sticky_clients = StickyClients()
            return Report(Verdict.PENDING, "it is not drained yet")
        if needed := [server for server in serving if _has_other_server(server, servers, decisions)]:
            return _needed_report(needed, decisions, usage, now)
        if open_to_sessions := [each for each in ending if each.is_disabling or each.is_manual]:
            self._sticky_clients.observe(open_to_sessions)
            if self._sticky_clients.were_seen and any(e.traffic is Traffic.DRAINED for e in open_to_sessions):
                return Report(Verdict.PENDING, "clients with a sticky session still reach it")
        if requests or any(each.is_disabling for each in ending):
            return Report(Verdict.BUSY, requests=requests)
        self.idle_polls = min(IDLE_POLLS, idle_polls + 1)
        if self.idle_polls < IDLE_POLLS:
            return Report(Verdict.BUSY)
        decisions.note_release(self.member, {server.backend for server in servers}, now + RELEASE_TIME)
        return Report(Verdict.ONLY if serving else Verdict.YES)

    def _use_report(
        self,
        registrations: Sequence[Registration],
        servers: Sequence[Server],
        backends: Sequence[str],
        decisions: Reconciler,
        usage: Usage,
        now: float,
    ) -> Report:
        planned = {(server.key, server.host, server.port): server for server in servers}
        current = [planned[key] for r in registrations if (key := (r.key, r.host, r.port)) in planned]
        reports = [
            self._server_report(
                each, decisions.draining.get(each.key), usage.get((each.backend, each.name)), now
            )
            for each in current
        ]
        if len(current) < len(registrations) or {each.backend for each in current} != set(backends):
            rejection = decisions.refused().get(self.member)
            reports.append(Report(Verdict.PENDING, rejection or "it is not in the configuration yet"))
        order = (Verdict.UNHEALTHY, Verdict.PENDING, Verdict.WITHHELD, Verdict.YES)
        return replace(
            min(reports, key=lambda report: order.index(report.verdict)),
            has_http_check=all(report.has_http_check for report in reports),
            counters={b: _counters(b, current, decisions, usage) for b in backends[:MAX_BACKENDS]},
        )

    def _server_report(
        self, server: Server, drained: DrainReason | None, usage: ServerUsage | None, now: float
    ) -> Report:
        if usage is None or usage.address not in ("", server.address):
            return Report(Verdict.PENDING, f"the proxy does not have {server.address} yet")
        if usage.is_manual and usage.traffic is Traffic.MAINTENANCE:
            return Report(Verdict.WITHHELD, "an operator has put it into maintenance")
        is_fresh = self._checks.setdefault(server, FreshCheck()).has_passed(usage, now)
        if self._is_legacy:
            is_fresh = usage.health.is_up or drained is DrainReason.DRAINED
        if drained not in (None, DrainReason.DRAINED):
            return Report(
                Verdict.UNHEALTHY if drained is DrainReason.SILENT else Verdict.PENDING, drained.value
            )
        if usage.traffic is Traffic.DOWN and not (self._is_legacy and is_fresh):
            return Report(Verdict.UNHEALTHY, f"health check: {usage.status}")
        if usage.is_checked and not is_fresh:
            return Report(Verdict.PENDING, "no new health check has finished yet")
        return replace(self._traffic_report(server, drained, usage), has_http_check=usage.has_http_check)

    def _traffic_report(self, server: Server, drained: DrainReason | None, usage: ServerUsage) -> Report:
        """Return the report for a server that is healthy."""
        if drained is not None or usage.is_manual:
            return Report(Verdict.WITHHELD, "an operator has drained it")
        if usage.traffic in (Traffic.STANDBY, Traffic.NO_WEIGHT) or usage.health is Health.EXCLUDED:
            return Report(Verdict.WITHHELD, f"{server.backend}/{server.name} is healthy: {usage.traffic}")
        if not usage.traffic.gets_requests:
            return Report(Verdict.PENDING, "it is still drained")
        if usage.slow_start < 100 and not self._is_legacy:
            return Report(Verdict.PENDING, f"healthy, in slow start ({usage.slow_start // 25 * 25}% done)")
        return Report(Verdict.YES, "" if usage.is_checked else "without a health check")


def needs_usage(request: HoldRequest) -> bool:
    """Return whether the report for `request` depends on a poll of the load balancer."""
    return request.question in (Question.DRAIN, Question.USE)


def is_worth_sending(report: Report) -> bool:
    """Return whether the member should get `report` at once, instead of waiting for a better one."""
    return report.verdict.is_final or report.verdict in (Verdict.QUEUED, Verdict.CANCELLED)


def _has_other_server(server: Server, held: Sequence[Server], decisions: Reconciler) -> bool:
    """Return whether the backend of `server` has a server that could replace it, healthy or not."""
    others = (each for each in decisions.plan.servers if each.backend == server.backend and each not in held)
    return any(each.weight for each in others)


def _needed_report(needed: Sequence[Server], decisions: Reconciler, usage: Usage, now: float) -> Report:
    backend, names = needed[0].backend, {(server.backend, server.name) for server in needed}
    is_alone = not any(n[0] == backend and n not in names and u.traffic.is_usable for n, u in usage.items())
    waiting = sum(each.hold.phase is Phase.WAITING for each in deploys_in(backend, decisions, now))
    reason = (
        TOO_FEW if decisions.min_servers > 1 and not is_alone else f"no other server of {backend} is healthy"
    )
    return Report(Verdict.NEEDED, reason, waiting=waiting)


def _counters(backend: str, servers: Sequence[Server], decisions: Reconciler, usage: Usage) -> Counters:
    """Return the responses of `servers` in `backend`, and of the servers that no deploy is changing."""
    changing = {
        member.name
        for member in decisions.members()
        if any(hold.phase not in (Phase.WAITING, Phase.CLAIMING) for hold in holds_in(member.tags))
    }
    own = {each.name for each in servers if each.backend == backend}
    excluded = own | {s.name for s in decisions.plan.servers if s.backend == backend and s.member in changing}
    mine = [each for (b, name), each in usage.items() if b == backend and name in own]
    peers = [each for (b, name), each in usage.items() if b == backend and name not in excluded]
    totals = ((sum(e.responses or 0 for e in group), sum(e.errors for e in group)) for group in (mine, peers))
    return Counters(*(count for pair in totals for count in pair))


def legacy_request(member: str, payload: bytes, decisions: Reconciler) -> HoldRequest:
    """Return the request that a `protocol.USE` query stands for."""
    if (names := protocol.names_of(payload)) is not None:
        return HoldRequest(Question.USE, "", tuple(Target(name) for name in sorted(names)))
    found = decisions.member(member)
    return HoldRequest(Question.USE, "", all_targets(found.tags if found else {}, decisions.config.role_tag))


def legacy_response(report: Report) -> bytes:
    """Return `report` as a response to `protocol.USE`."""
    if report.verdict is Verdict.YES:
        return protocol.USED
    if report.verdict is Verdict.NOT_MINE and not report.reason:
        return protocol.NOT_MINE
    status = protocol.HELD if report.verdict is Verdict.WITHHELD else protocol.UNUSED
    return status + protocol.REASON_SEPARATOR + report.reason.encode(errors="replace")
