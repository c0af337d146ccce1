"""The invariant that a simulated site serves again without an operator, once its applications are healthy.

A server may then stay drained only if its release is bad or unknown. A release is unknown after its deploy
was killed or interrupted.
"""

from msgspec import field

from gossip.deploy.outcome import Result
from gossip.serf.members import MemberStatus
from gossip.sim.host import Host, PauseMode
from lb.sim.deploy_invariants import SiteCheck
from lb.sim.roles import POOLS
from lb.sim.servers import Release

RECOVERS = "a site recovers without an operator once its applications are healthy"
MAX_RECOVERY_TIME = 5.0
"""Seconds for which a backend may have a healthy application, but no server in rotation."""


class RecoveryCheck(SiteCheck):
    """Checks the invariant from the first deploy on."""

    _unused_since: dict[tuple[str, str], float] = field(default_factory=dict)  # by balancer and healthy host

    def note_tick(self) -> None:
        """Check all load balancers."""
        if not self._deploys:
            return
        now = self._site.cluster.now
        unused = [
            (name, host) for name in self._balancers for pool in POOLS for host in self._unused(name, pool)
        ]
        self._unused_since = {pair: self._unused_since.get(pair, now) for pair in unused}
        for (name, host), since in self._unused_since.items():
            if now >= since + MAX_RECOVERY_TIME:
                detail = f"{name} has no server, although {host} has been healthy since {since:g} s"
                self._fail(RECOVERS, detail)

    def _unused(self, balancer: str, pool: str) -> list[str]:
        """Return the hosts that `balancer` should use, if it has no server of `pool` in rotation."""
        if self._balancers[balancer].haproxy.is_serving(pool):
            return []
        source, servers = self._site.cluster.hosts[balancer], self._site.servers
        # After a move, another process may respond at a server's address.
        reachable = (each for address, each in servers.of(pool) if servers.connect(source, address) is each)
        healthy = (each.owner for each in reachable if each.release is Release.GOOD)
        return [
            name
            for name in healthy
            if self._has_current_view_of(name, source) and self._has_known_release(name)
        ]

    def _has_current_view_of(self, name: str, balancer: Host) -> bool:
        """Return whether gossip-lb is running, and has the current state of the host `name`."""
        if balancer.node is None or balancer.stall is not PauseMode.NONE:
            return False
        member, node = balancer.node.member(name), self._site.cluster.hosts[name].node
        if member is None or node is None:
            return False
        return member.status is MemberStatus.ALIVE and member.tags == node.tags

    def _has_known_release(self, name: str) -> bool:
        """Return whether no deploy is running on the host, and all commands there have succeeded."""
        outcomes = [deploy.outcome for deploy in self._deploys if deploy.host_name == name]
        if None in outcomes:  # a deploy is running, or was killed and may have left anything behind
            return False
        after_command = [each for each in outcomes if each and each.changed]
        # UNHEALTHY means that the command has succeeded, and only a later check has failed.
        return all(each.result in (Result.OK, Result.UNHEALTHY) for each in after_command)
