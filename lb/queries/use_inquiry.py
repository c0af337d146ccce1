"""Decides whether a member's servers are healthy and in rotation (`Question.USE`). This module does no I/O.

`ServerJudge` gives each server a verdict, and `ResponseCounts` counts the responses for the member's soak.
`UseInquiry` reports the worst verdict with these counts.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from gossip.drain.hold_query import MAX_BACKENDS, Counters, Replacement, Report, Verdict
from lb.policy.explain import statements
from lb.policy.health import Health
from lb.policy.plan import Server
from lb.policy.rotation import Cause, Exclusion, Urgency
from lb.policy.view import FULL_WEIGHT, Check, CheckState, Responses, ServerName, Servers, ServerView, Traffic
from lb.queries.backend_hosts import Snapshot
from lb.queries.release_history import OldFault
from lb.queries.replacement import CLIENTS_STAY, Baseline, baseline, can_move_clients, named_servers
from lb.queries.seen_deploys import SeenDeploy
from lb.queries.subject import Subject

CHECK_MARGIN = 1.1
"""A factor on the check interval, for a load balancer that spreads its checks or starts one late."""
SLOW_START_STEP = 25
"""Percent of a slow start that are reported as one step, so that the deploy logs few lines."""
_WORST_FIRST = (Verdict.UNHEALTHY, Verdict.PENDING, Verdict.WITHHELD, Verdict.YES)
"""The verdicts about single servers. The first one that any server has is reported."""


class FreshCheck:
    """Finds out when a server has passed a health check that began after this object's first poll."""

    def __init__(self) -> None:
        self._idle_at: float | None = None  # when no check was in progress; every later check is fresh
        self._is_fresh = False

    def observe(self, server: ServerView, now: float) -> None:
        """Take one poll of the server."""
        if server.health.is_down and server.traffic is Traffic.DOWN:
            self._is_fresh = True  # only a later check can bring it UP
        elif server.traffic is Traffic.MAINTENANCE:
            self._idle_at, self._is_fresh = None, False  # it is not being checked
        elif not server.check.is_running:
            self._idle_at = now if self._idle_at is None else self._idle_at
            self._is_fresh |= now >= self._idle_at + server.check_interval * CHECK_MARGIN

    def has_passed(self, server: ServerView) -> bool:
        """Return whether the server's latest check is fresh, and has passed."""
        is_passing = server.check.state is CheckState.PASSED and not server.check.is_changing
        return self._is_fresh and server.health.is_up and is_passing


class ServerJudge:
    """Gives one server its verdict.

    The older ``lb-use`` query (`is_legacy`) does not wait for a fresh check or a slow start.
    """

    def __init__(self, *, is_legacy: bool) -> None:
        self._is_legacy = is_legacy
        self._check = FreshCheck()

    def poll(self, server: Server, view: ServerView | None, snapshot: Snapshot) -> Report:
        """Take one poll, and return the report of the first guard that applies."""
        if view is None or view.address not in ("", server.address):
            return Report(Verdict.PENDING, f"the proxy does not have {server.address} yet")
        if view.is_manual and view.traffic is Traffic.MAINTENANCE:
            return Report(Verdict.WITHHELD, "an operator has put it into maintenance")
        decisions = snapshot.decisions
        exclusions = decisions.exclusions(server.key) if server.key in decisions.draining else ()
        urgency = exclusions[0].cause.urgency if exclusions else None
        if self._is_legacy:
            is_fresh = view.health.is_up or urgency is Urgency.OPERATOR
            is_down = view.is_down and not is_fresh
        else:
            self._check.observe(view, snapshot.now)
            is_fresh = self._check.has_passed(view)
            is_down = view.is_down or (view.check.has_failed and not view.check.is_changing)
        is_ejected = bool(exclusions) and exclusions[0].cause is Cause.EJECTED
        is_excused = is_ejected and _continues_old_fault(server, snapshot)
        if urgency not in (None, Urgency.OPERATOR) and not is_excused:
            verdict = Verdict.UNHEALTHY if urgency is Urgency.FAULT else Verdict.PENDING
            return Report(verdict, statements(exclusions, server.member), fails_requests=is_ejected)
        if is_down and not _is_coming_up(view.check):
            return Report(Verdict.UNHEALTHY, f"health check: {view.check.failure}")
        if view.check.exists and not is_fresh:
            return Report(Verdict.PENDING, "no new health check has finished yet")
        return self._traffic_report(server, exclusions, view)

    def _traffic_report(self, server: Server, exclusions: Sequence[Exclusion], view: ServerView) -> Report:
        """Return the report for a server that is healthy."""
        if exclusions:
            return Report(Verdict.WITHHELD, statements(exclusions, server.member))
        if view.is_manual:
            return Report(Verdict.WITHHELD, "an operator has drained it in the proxy")
        if view.traffic in (Traffic.STANDBY, Traffic.NO_WEIGHT) or view.health is Health.EXCLUDED:
            return Report(Verdict.WITHHELD, f"{server.full_name} is healthy: {view.traffic}")
        if not view.traffic.gets_requests:
            return Report(Verdict.PENDING, "it is still drained")
        if view.slow_start < FULL_WEIGHT and not self._is_legacy:
            done = view.slow_start - view.slow_start % SLOW_START_STEP
            return Report(Verdict.PENDING, f"healthy, in slow start ({done}% done)")
        return Report(Verdict.YES, "" if view.check.exists else "without a health check")


def _is_coming_up(check: Check) -> bool:
    """Return whether a DOWN server only awaits its checks, as at a load balancer that has just started."""
    if check.state is CheckState.PASSED:
        return check.is_changing
    return check.state is CheckState.PENDING


def _continues_old_fault(server: Server, snapshot: Snapshot) -> bool:
    """Return whether an ejected `server` still serves some requests, and had errors before its deploy.

    The ejection then says nothing about the release. A soak still compares the failure rates.
    """
    old_fault = snapshot.history.old_fault((server.backend, server.member))
    attempts = snapshot.attempts_of(server)
    return old_fault in (OldFault.ERRORS, OldFault.OWN_OUTAGE) and attempts.failed < attempts.total


class ResponseCounts:
    """Counts the responses of a deploy's servers and of their peers in one backend, since the first poll."""

    def __init__(self) -> None:
        self._own = self._peers = Responses()
        self._totals: dict[ServerName, Responses] = {}  # at the previous poll

    def count(
        self,
        backend: str,
        own: Collection[ServerName],
        release: str,
        snapshot: Snapshot,
        outdated: Collection[Server] = (),
    ) -> Counters:
        """Take one poll. The `outdated` servers are not peers.

        A server is a peer only while no deploy or drain is working on it. Hosts that already run `release`
        are peers only if no host runs another release.
        """
        hosts = snapshot.backend(backend).hosts.values()
        peers = snapshot.backend(backend).with_other_release(release) if release else []
        peers = peers or [host for host in hosts if host.is_undisturbed]
        non_peers = {host.name for host in hosts} - {host.name for host in peers}
        excluded = {each.full_name for each in snapshot.decisions.plan.servers if each.member in non_peers}
        excluded |= {each.full_name for each in outdated}
        names = (name for name in snapshot.servers or () if name.backend == backend)
        counted = (name for name in names if name in own or name not in excluded)
        before, self._totals = self._totals, {name: snapshot.error_rates.total(name) for name in counted}
        for name, total in self._totals.items():
            increase = total - before.get(name, total)
            if increase.total < 0:  # the server was removed and added again
                continue
            if name in own:
                self._own += increase
            else:
                self._peers += increase
        waiting = sum(snapshot.error_rates.waiting(name) for name in own if name.backend == backend)
        ours, theirs = self._own.attempts, self._peers.attempts
        return Counters(ours.total, ours.failed, theirs.total, theirs.failed, waiting)


class UseInquiry:
    """Polls whether a member is in rotation. `is_legacy` is explained in `ServerJudge`."""

    def __init__(self, *, is_legacy: bool) -> None:
        self.outdated: Sequence[Server] = ()  # old servers whose sticky clients are being moved away
        self._baselines: dict[str, Baseline] = {}  # of the outdated servers, by backend
        self._judges: dict[Server, ServerJudge] = defaultdict(lambda: ServerJudge(is_legacy=is_legacy))
        self._counts: dict[str, ResponseCounts] = defaultdict(ResponseCounts)

    def poll(
        self,
        subject: Subject,
        deploy: SeenDeploy | None,
        views: Servers,
        snapshot: Snapshot,
        accepted: Collection[ServerName] = (),
    ) -> Report:
        """Take one poll. The release's earlier containers (`accepted`) count as part of the subject."""
        if deploy is not None:  # first, because the verdicts depend on the host's fault before this deploy
            for backend in subject.backends:
                snapshot.history.note_installation((backend, deploy.member))
        advertised = {(each.key, each.host, each.port) for each in subject.registrations}
        current = [each for each in subject.servers if (each.key, each.host, each.port) in advertised]
        own = {each.full_name: views[each.full_name] for each in current if each.full_name in views}
        reports = [self._judges[each].poll(each, views.get(each.full_name), snapshot) for each in current]
        if len(current) < len(advertised) or {each.backend for each in current} != set(subject.backends):
            reason = snapshot.decisions.refused().get(
                subject.member.name, "it is not in the configuration yet"
            )
            reports.append(Report(Verdict.PENDING, reason))
        worst = min(reports, key=lambda report: _WORST_FIRST.index(report.verdict))

        counters = {}
        for backend in subject.backends[:MAX_BACKENDS]:
            counters[backend] = self._count_responses(backend, {*own, *accepted}, deploy, snapshot)
        is_redirect = any(view.check.is_redirect for view in own.values())
        return Report(
            worst.verdict,
            worst.reason,
            fails_requests=worst.fails_requests,
            requests=sum(view.requests for view in own.values()),
            has_http_check=all(view.check.is_http for view in own.values()),
            counters=counters,
            warning="its health check gets only a redirect, which proves little" if is_redirect else "",
        )

    def poll_soak(self, step: Replacement, subject: Subject, views: Servers, snapshot: Snapshot) -> Report:
        """Take one poll of a new container. While it serves, move sticky clients off the old container."""
        member, rates = subject.member, snapshot.error_rates
        old = (each for each in named_servers(step.old, member, snapshot) if each.backend in subject.backends)
        sticky = [each for each in old if each.backend in snapshot.decisions.sticky_backends]
        for backend in {each.backend for each in sticky} - self._baselines.keys():
            self._baselines[backend] = baseline(backend, sticky, snapshot)
        accepted = [each.full_name for each in named_servers(step.accepted, member, snapshot)]
        report = self.poll(subject, None, views, snapshot, accepted)
        movable = [each for each in sticky if each in self.outdated or can_move_clients(each, views, rates)]
        self.outdated = movable if report.verdict is Verdict.YES else ()
        warning = report.warning if movable == sticky else CLIENTS_STAY
        has_clients = any(each.has_clients for each in self._baselines.values())
        return replace(report, warning=warning, is_sticky=bool(sticky), has_clients=has_clients)

    def _count_responses(
        self, backend: str, own: Collection[ServerName], deploy: SeenDeploy | None, snapshot: Snapshot
    ) -> Counters:
        if deploy is None:
            counters = self._counts[backend].count(backend, own, "", snapshot, self.outdated)
            return replace(counters, before=self._baselines.get(backend, Baseline()).attempts)
        counters = self._counts[backend].count(backend, own, deploy.hold.release, snapshot)
        return replace(counters, before=snapshot.history.before((backend, deploy.member)))
