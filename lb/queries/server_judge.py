"""Decides whether one server is healthy and in rotation after its deploy. This module does no I/O.

- ``YES``: the server is healthy, and gets requests.
- ``WITHHELD``: the server gets no requests because of an operator, the configuration or an older fault.
- ``PENDING``: the load balancer needs more time.
- ``UNHEALTHY``: the server fails its health check, or fails requests.
"""

from collections.abc import Sequence

from gossip.drain.hold_query import Report, Verdict
from lb.policy.explain import statements
from lb.policy.health import Health
from lb.policy.plan import Server
from lb.policy.rotation import Cause, Exclusion, Urgency
from lb.policy.view import FULL_WEIGHT, CheckState, ServerView, Traffic
from lb.queries.backend_hosts import Snapshot
from lb.queries.release_history import OldFault

CHECK_MARGIN = 1.1
"""A factor on the check interval, for a load balancer that spreads its checks or starts one late."""
SLOW_START_STEP = 25
"""Percent of a slow start that are reported as one step, so that the deploy logs few lines."""


class FreshCheck:
    """Finds out when a server has passed a health check that began after this object's first poll.

    An earlier check may have reached the previous release.
    """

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

    The ``lb-use`` query (`is_holdless`) does not wait for a fresh check or a slow start.
    """

    def __init__(self, *, is_holdless: bool) -> None:
        self._is_holdless = is_holdless
        self._check = FreshCheck()

    def poll(self, server: Server, view: ServerView | None, snapshot: Snapshot) -> Report:
        """Take one poll, and return the report of the first guard that applies."""
        if view is None or view.address not in ("", server.address):
            return Report(Verdict.PENDING, f"the proxy does not have {server.address} yet")
        if view.is_manual and view.traffic is Traffic.MAINTENANCE:
            return Report(Verdict.WITHHELD, "an operator has put it into maintenance")
        decisions = snapshot.decisions
        exclusions = decisions.exclusions(server.key) if server.key in decisions.draining else ()
        self._check.observe(view, snapshot.now)
        return (
            _exclusion_report(server, exclusions, snapshot)
            or self._health_report(exclusions, view)
            or self._traffic_report(server, exclusions, view)
        )

    def _health_report(self, exclusions: Sequence[Exclusion], view: ServerView) -> Report | None:
        """Return the report for a server that has not passed its health check, and otherwise None."""
        check = view.check
        if self._is_holdless:
            has_passed = view.health.is_up or _is_drained_only_by_operator(exclusions)
            is_down = view.is_down and not has_passed
        else:
            has_passed = self._check.has_passed(view)
            is_down = view.is_down or (check.has_failed and not check.is_changing)
        # At a load balancer that has just started, a healthy server is DOWN until its checks pass.
        is_coming_up = check.exists and check.is_undecided and not check.has_failed
        if is_down and not is_coming_up:
            return Report(Verdict.UNHEALTHY, f"health check: {check.failure}")
        if check.exists and not has_passed:
            return Report(Verdict.PENDING, "no new health check has finished yet")
        return None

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
        if view.slow_start < FULL_WEIGHT and not self._is_holdless:
            done = view.slow_start - view.slow_start % SLOW_START_STEP
            return Report(Verdict.PENDING, f"healthy, in slow start ({done}% done)")
        return Report(Verdict.YES, "" if view.check.exists else "without a health check")


def _exclusion_report(server: Server, exclusions: Sequence[Exclusion], snapshot: Snapshot) -> Report | None:
    """Return the report for a server that the policy has drained, or None if its health check decides."""
    if not exclusions or _is_drained_only_by_operator(exclusions):
        return None
    cause = exclusions[0].cause  # the most urgent
    is_ejected = cause is Cause.EJECTED
    if is_ejected and _continues_old_fault(server, snapshot):
        return None
    verdict = Verdict.UNHEALTHY if cause.urgency is Urgency.FAULT else Verdict.PENDING
    return Report(verdict, statements(exclusions, server.member), fails_requests=is_ejected)


def _is_drained_only_by_operator(exclusions: Sequence[Exclusion]) -> bool:
    return {each.cause.urgency for each in exclusions} == {Urgency.OPERATOR}


def _continues_old_fault(server: Server, snapshot: Snapshot) -> bool:
    """Return whether an ejected `server` still serves some requests, and had errors before its deploy.

    The ejection then says nothing about the release. A soak still compares the failure rates.
    """
    old_fault = snapshot.history.old_fault((server.backend, server.member))
    attempts = snapshot.last_attempts(server)
    return old_fault in (OldFault.ERRORS, OldFault.OWN_OUTAGE) and attempts.failed < attempts.total
