"""Finds the baseline by which ``--check`` judges a new release (`gossip.deploy.page_rules`).

``gossip deploy`` checks the running release before its command. ``gossip admit`` checks an old container,
which keeps running, so it does that only if the new container shows a fault. It sends its own requests,
because the old container's agent may be an earlier version.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from gossip.deploy.host import PRESENT, CheckScope, ClusterView, DeployHost, Headers, MemberView
from gossip.deploy.page_rules import baseline_of, has_worked
from gossip.drain.baselines import NO_BASELINE, Baseline, baseline_in
from gossip.drain.hold_query import Replacement
from gossip.drain.holds import Phase, Target, advertised, holds_in
from gossip.drain.targets import Endpoint, endpoints, listens_at

COMPARISON_TIME = 10.0
"""Seconds for all checks of one service's previous release. A hung release delays its repair by that much."""
MAX_ENDPOINTS = 3
"""Servers of the previous release that are tried, until one of them has a page."""


class PreviousRelease:
    """Checks the previous release of one service, with the same requests as the new release."""

    def __init__(self, host: DeployHost, checks: Sequence[str], headers: Headers, scope: CheckScope) -> None:
        self._host = host
        self._checks = checks
        self._headers = headers
        self._scope = scope

    async def on_this_host(self, me: MemberView, target: Target) -> Baseline:
        """Return the baseline of the running release, or the stored baseline if that release is broken."""
        stored = baseline_in(me.tags, target)
        if has_failed_deploy(me, target):
            return stored  # the running release is the rejected one, and must not excuse its own retry
        observed = await self._check(endpoints(me.tags, me.host, [target]))
        is_complete = all(has_worked(check, observed) for check in self._checks)
        return observed if is_complete else observed | stored

    async def in_old_container(self, view: ClusterView, target: Target, step: Replacement) -> Baseline:
        """Return the baseline of the container that `step` replaces, or else of another one in rotation."""
        candidates = list(_other_servers(view, target))
        candidates.sort(key=lambda each: not _is_replaced(step, *each))
        return await self._check([endpoint for _, endpoint in candidates])

    async def _check(self, servers: Sequence[Endpoint]) -> Baseline:
        """Return the baseline of the first of `servers` that passes the first status of any check."""
        deadline = self._host.now() + COMPARISON_TIME
        for endpoint in islice(servers, MAX_ENDPOINTS):
            baseline = NO_BASELINE
            for check in self._checks:
                wait = deadline - self._host.now()
                result = await self._host.probe(endpoint, check, self._headers, wait, self._scope)
                if result.page is not None:
                    baseline |= baseline_of(result.page)
                if self._host.now() >= deadline:
                    return baseline
            if baseline != NO_BASELINE:
                return baseline
        return NO_BASELINE


def has_failed_deploy(me: MemberView, target: Target) -> bool:
    """Return whether `target` runs a release that a deploy has rejected."""
    return any(hold.phase is Phase.FAILED and hold.overlaps([target]) for hold in holds_in(me.tags))


def _other_servers(view: ClusterView, target: Target) -> Iterator[tuple[MemberView, Endpoint]]:
    """Yield the servers in rotation that have the service of `target`, apart from `target` itself."""
    role = advertised(view.me.tags).get(target.tag)
    for member in (view.me, *view.others):
        if member.status not in PRESENT:
            continue
        if target.is_role and advertised(member.tags).get(target.tag) != role:
            continue
        drained = [each for hold in holds_in(member.tags) if hold.is_out for each in hold.targets]
        is_own = member.name == view.me.name
        excluded = endpoints(member.tags, member.host, [*drained, target] if is_own else drained)
        for endpoint in endpoints(member.tags, member.host, [Target(target.service)]):
            # Another member must not direct this host's requests to a third party.
            is_trusted = is_own or endpoint[0] == member.host
            if is_trusted and endpoint not in excluded:
                yield member, endpoint


def _is_replaced(step: Replacement, member: MemberView, endpoint: Endpoint) -> bool:
    instances = (Target(*name.split("=", 1)) for name in step.old if "=" in name)
    return member.name in step.old or any(listens_at(each, endpoint) for each in instances)
