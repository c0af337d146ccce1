"""Decides whether a deploy may start: the load balancer's side of `gossip.drain.turns`. No I/O.

Everything follows from the members' current tags, so a load balancer that restarts forgets nothing.
"""

from collections.abc import Iterator, Sequence

from gossip.drain.hold_query import HoldRequest, Report, Verdict
from gossip.drain.holds import Phase, holds_in
from gossip.drain.turns import Deploy, Turn, deploy_limit, turn
from gossip.serf.members import MemberStatus
from lb.policy.holds import covers
from lb.policy.observations import fact_of
from lb.policy.plan import as_if_undrained, read_registrations
from lb.policy.reconciler import Reconciler

ABSENT_TIME = 30.0
"""Seconds for which a deploy keeps its turn after its agent has left or failed. Then it counts as failed."""
MAX_NAMES = 3


def turn_report(
    member: str, request: HoldRequest, backends: Sequence[str], decisions: Reconciler, now: float
) -> Report:
    """Return whether the deploy of `member` may start in all its `backends`."""
    reports = [Report(Verdict.YES)]
    for backend in backends:
        deploys = list(deploys_in(backend, decisions, now))
        own = next((each for each in deploys if (each.member, each.hold.id) == (member, request.id)), None)
        if own is None:
            return Report(Verdict.PENDING, "the hold has not arrived yet")
        known = request.known_failures
        for other in deploys:
            if other.hold.phase is Phase.FAILED and known is not None and other.hold.id not in known:
                return Report(Verdict.CANCELLED, f"the deploy of {backend} on {other.member} has failed")
        reports.append(_report_in(backend, own, deploys, decisions))
    return max(reports, key=lambda report: (report.ahead, report.verdict is Verdict.PENDING))


def _report_in(backend: str, own: Deploy, deploys: Sequence[Deploy], decisions: Reconciler) -> Report:
    config = decisions.config
    hosts = {server.member for server in decisions.plan.servers if server.backend == backend}
    setting = config.max_unavailable_by_backend.get(backend, config.max_unavailable)
    limit = deploy_limit(setting, len(hosts | {each.member for each in deploys}))
    verdict, others = turn(own, deploys, limit)
    names = ", ".join(each.member for each in others[:MAX_NAMES])
    names += f" and {len(others) - MAX_NAMES} more" if len(others) > MAX_NAMES else ""
    if verdict is Turn.TAKEN:
        reason = f"behind {names} ({backend} deploys {limit} at a time)"
        return Report(Verdict.QUEUED, reason, ahead=len(others) - limit + 1)
    return Report(Verdict.PENDING, f"{names} asked for the same turn") if others else Report(Verdict.YES)


def deploys_in(backend: str, decisions: Reconciler, now: float) -> Iterator[Deploy]:
    """Yield the holds that cover a server of `backend`."""
    for member in decisions.members():
        if not (holds := holds_in(member.tags)):
            continue
        fact = as_if_undrained(fact_of(member))
        servers = [each for each in read_registrations(fact, decisions.config)[0] if each.backend == backend]
        is_present = member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
        for hold in holds:
            # A service has no server while its containers are being replaced.
            is_named = any(target.service == backend for target in hold.targets)
            if is_named or any(covers(hold.targets, each, fact.tags, decisions.config) for each in servers):
                is_waiting = hold.phase is Phase.WAITING
                may_return = is_present or (not is_waiting and now < member.changed_at + ABSENT_TIME)
                if (current := hold if may_return else hold.abandoned()) is not None:
                    yield Deploy(member.name, current)
