"""The invariants that limit how many hosts of a simulated site deploy at once, or get a bad release.

The load balancers enforce these limits. They give each deploy a *turn* to run its command.

A deploy does not count if it was killed, has no contact with the load balancer, or repairs a broken host.
"""

from msgspec import field

from gossip.drain.holds import RELEASE_SEPARATOR
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import TICK
from lb.sim.deploy_host import SimulatedDeploy
from lb.sim.deploy_invariants import DRAIN_UNCONFIRMED, SiteCheck
from lb.sim.promised_limits import ABSENT_TIME, max_deploys
from lb.sim.roles import POOL

WITHIN_LIMIT = "at most max_unavailable commands run on hosts that served, while the cluster is connected"
NOT_WIDENED = "a fault that all hosts share never widens a rollout"
"""Not a check of its own: the name under which the other two are reported after such a fault."""
CONTAINED = "a release that fails its deploy reaches at most max_unavailable hosts"


class RolloutCheck(SiteCheck):
    """Checks the invariants that concern all deploys together."""

    _lost: set[tuple[str, SimulatedDeploy]] = field(default_factory=set)  # (balancer, a deploy it has lost)

    def note_tick(self) -> None:
        """Note the deploys that no longer have a turn, because a load balancer has lost their agents."""
        for deploy in (each for each in self._deploys if each.is_command_running):
            self._lost.update(
                (name, deploy) for name in self._balancers if self._has_lost(name, deploy.host_name)
            )

    def _has_lost(self, balancer: str, agent: str) -> bool:
        """Return whether `agent` has been gone for `ABSENT_TIME`, or is unknown to a restarted `balancer`."""
        host = self._site.cluster.hosts[balancer]
        if host.node is None or len(host.node.members()) == 1:  # the load balancer has not joined yet
            return False
        member = host.node.member(agent)
        if member is None:
            return True
        if member.status not in (MemberStatus.FAILED, MemberStatus.LEFT):
            return False
        balancer_time = self._site.cluster.now + host.offset
        # This test runs once per tick, but the load balancer may give up at any time before the next tick.
        return balancer_time + TICK >= member.changed_at + ABSENT_TIME

    def check_command(self, deploy: SimulatedDeploy) -> None:
        """Check how many commands are running in the backend of `deploy`, whose command starts now."""
        hosts = self._site.cluster.hosts
        pool = hosts[deploy.host_name].tags.get(POOL)
        peers = {name for name, host in hosts.items() if host.tags.get(POOL) == pool}
        # A command that outlives its killed deploy does not count, because it must not block a rollback.
        running = [d for d in self._deploys if d.is_command_running and d.is_running and d.host_name in peers]
        if len({each.host_name for each in running}) < len(running):
            self._fail(WITHIN_LIMIT, f"two commands run on one host: {', '.join(map(str, running))}")
        for balancer in self._balancers:
            counted = [each for each in running if self._counts_toward_limit(each, balancer)]
            if len(counted) > max_deploys(len(peers)):
                detail = f"{balancer} has allowed {', '.join(map(str, counted))}"
                self._fail(self._limit_rule(WITHIN_LIMIT), detail)

    def _limit_rule(self, usual: str) -> str:
        """Return the name under which to report a rollout that has reached too many hosts.

        The limit is always the same. After an outage of all hosts, the report names that likely cause.
        """
        return NOT_WIDENED if self._site.servers.shared_faults.has_had_outage else usual

    def _counts_toward_limit(self, deploy: SimulatedDeploy, balancer: str) -> bool:
        if deploy.announced_risks(balancer) & DRAIN_UNCONFIRMED or (balancer, deploy) in self._lost:
            return False  # a load balancer cannot limit a deploy with which it has no contact
        # The repair of a broken host needs no turn, because that host gets no requests anyway.
        down_at = self._balancers[balancer].haproxy.reported_down_at.get(deploy.host_name)
        was_down = down_at is not None and down_at >= deploy.started_at
        is_repair = was_down or deploy.has_seen_own_failure  # an earlier deploy has left its host drained
        return not is_repair

    def expect_reached(self, release: str, *, at_most: int) -> None:
        """Check on how many hosts the command of the release with this name has run."""
        deploys = (each for each in self._deploys if each.options.id.endswith(RELEASE_SEPARATOR + release))
        hosts = sorted({each.host_name for each in deploys if each.command_started_at is not None})
        if len(hosts) > at_most:
            self._fail(self._limit_rule(CONTAINED), f"{release} has reached {', '.join(hosts)}")
