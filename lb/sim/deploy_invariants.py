"""The invariants of ``gossip deploy``, checked against what really happens on a simulated site.

A deploy may break a promise only if a warning has announced that `Risk`. Each warning excuses only the load
balancers that it names.

A deploy publishes its state in a tag, its *hold*. The load balancers give it a *turn* to run its command.

`RecoveryCheck` has the invariant that a site serves again without an operator, once its applications are
healthy. A server may then stay drained only if its release is bad or unknown. A release is unknown after its
deploy was killed or interrupted.
"""

from collections.abc import Mapping, Sequence
from typing import NoReturn

from gossip.deploy.host import Risk
from gossip.deploy.outcome import DeployOutcome, Result
from gossip.drain.holds import RELEASE_SEPARATOR, holds_in
from gossip.drain.turns import deploy_limit
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import TICK
from gossip.sim.errors import InvariantViolationError
from gossip.sim.host import Host, PauseMode
from lb.policy.plan import Server
from lb.queries.backend_hosts import ABSENT_TIME
from lb.sim.balancer import PLAN, SimulatedBalancer
from lb.sim.deploy_host import SimulatedDeploy, Site
from lb.sim.roles import BACKEND, POOL, POOLS
from lb.sim.servers import Release

NO_REQUEST = "no request reaches a service while its deploy's command runs, unless the deploy has warned"
FRESH_CHECK = (
    "exit code 0 implies a health check after the command, at every load balancer that is not absent"
)
WITHIN_LIMIT = "at most max_unavailable commands run on hosts that served, while the cluster is connected"
NOT_WIDENED = "a fault that all hosts share never widens a rollout"
NO_DEADLOCK = "every deploy ends, and succeeds in a healthy cluster"
LATER_WINS = "on one host, no command starts after the command of a later deploy"
CONTAINED = "a release that fails its deploy reaches at most max_unavailable hosts"
START_TIME = 12.0
"""Seconds that a deploy may need to publish its hold. Deploys that start closer together have no order."""

_NO_CONTACT = frozenset({Risk.NO_BALANCER_KNOWN, Risk.BALANCER_ABSENT})
"""The risks with which a deploy goes on without a load balancer's permission."""
_NEW_REQUESTS = _NO_CONTACT | {Risk.LAST_SERVER}
"""The risks that excuse a new request during the command. Every risk excuses a request in flight."""

RECOVERS = "a site recovers without an operator once its applications are healthy"
MAX_RECOVERY_TIME = 5.0
"""Seconds for which a backend may have a healthy application, but no server in rotation."""


class DeployCheck:
    """Checks the invariants for `deploys`, a list that grows during the run."""

    def __init__(
        self, site: Site, balancers: Mapping[str, SimulatedBalancer], deploys: Sequence[SimulatedDeploy]
    ) -> None:
        self._site = site
        self._balancers = balancers
        self._deploys = deploys
        self._lost: set[tuple[str, SimulatedDeploy]] = set()  # (load balancer, a deploy that it has lost)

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

    def note_request(self, balancer: str, server: Server) -> None:
        """Check a request that `balancer` sends to `server` now."""
        for deploy in self._deploys:
            is_changing = deploy.is_command_running and deploy.host_name == server.member
            if not is_changing or self._is_superseded(deploy):
                continue
            if not deploy.announced_risks(balancer) & _NEW_REQUESTS:
                self._fail(NO_REQUEST, f"{balancer} sent a request during the command of {deploy}")

    def _is_superseded(self, deploy: SimulatedDeploy) -> bool:
        """Return whether `deploy` has ended, and a later deploy on its host has started a command.

        A killed deploy leaves its command running. While a deploy runs, its `ended_at` is infinite.
        """
        later = (
            each
            for each in self._deploys
            if each.host_name == deploy.host_name and each.started_at >= deploy.ended_at
        )
        return any(each.command_started_at is not None for each in later)

    def note_command(self, deploy: SimulatedDeploy) -> None:
        """Check the site at the moment when the command of `deploy` starts."""
        self._expect_no_requests(deploy)
        self._expect_within_limit(deploy)
        self._expect_no_later_command(deploy)

    def _expect_no_requests(self, deploy: SimulatedDeploy) -> None:
        for name, balancer in self._balancers.items():
            if balancer.haproxy.requests_at(deploy.host_name) and not deploy.announced_risks(name):
                self._fail(NO_REQUEST, f"{name} has a request in flight as the command of {deploy} starts")

    def _expect_no_later_command(self, deploy: SimulatedDeploy) -> None:
        for other in self._deploys:
            has_run = other.host_name == deploy.host_name and other.command_started_at is not None
            if has_run and other.started_at > deploy.started_at + START_TIME:
                self._fail(LATER_WINS, f"{deploy} has started its command after {other}")

    def _expect_within_limit(self, deploy: SimulatedDeploy) -> None:
        """Check how many commands are running in the backend of `deploy`."""
        hosts = self._site.cluster.hosts
        pool = hosts[deploy.host_name].tags.get(POOL)
        peers = {name for name, host in hosts.items() if host.tags.get(POOL) == pool}
        # A command that outlives its killed deploy does not count, because it must not block a rollback.
        running = [d for d in self._deploys if d.is_command_running and d.is_running and d.host_name in peers]
        if len({each.host_name for each in running}) < len(running):
            self._fail(WITHIN_LIMIT, f"two commands run on one host: {', '.join(map(str, running))}")
        for balancer in self._balancers:
            counted = [each for each in running if self._counts_toward_limit(each, balancer)]
            if len(counted) > deploy_limit(PLAN.max_unavailable, len(peers)):
                detail = f"{balancer} has allowed {', '.join(map(str, counted))}"
                self._fail(self._limit_rule(WITHIN_LIMIT), detail)

    def _limit_rule(self, usual: str) -> str:
        """Return the name under which to report a rollout that has reached too many hosts.

        The limit is always the same. After an outage of all hosts, the report names that likely cause.
        """
        return NOT_WIDENED if self._site.servers.shared_faults.has_had_outage else usual

    def _counts_toward_limit(self, deploy: SimulatedDeploy, balancer: str) -> bool:
        if deploy.announced_risks(balancer) & _NO_CONTACT or (balancer, deploy) in self._lost:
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

    def note_exit(self, deploy: SimulatedDeploy, outcome: DeployOutcome) -> None:
        """Check the outcome of `deploy`."""
        if outcome.exit_code:
            return
        host = self._site.cluster.hosts[deploy.host_name]
        address = host.address.host, int(host.tags.get("port", BACKEND["port"]))
        for name, balancer in self._balancers.items():
            if name in outcome.absent_balancers or Risk.NO_BALANCER_KNOWN in deploy.announced_risks(name):
                continue
            is_fresh = balancer.haproxy.passed_check_at.get(address, 0.0) >= deploy.command_ended_at
            if not is_fresh:
                self._fail(FRESH_CHECK, f"{deploy} has succeeded without a health check by {name}")

    def expect_ended(self, *, must_succeed: bool) -> None:
        """Check that all deploys have ended, and have left no hold in progress behind."""
        for deploy in self._deploys:
            if deploy.is_running:
                self._fail(NO_DEADLOCK, f"{deploy} is still running")
            if must_succeed and (deploy.outcome is None or deploy.outcome.exit_code):
                self._fail(NO_DEADLOCK, f"{deploy} has failed: {deploy.outcome and deploy.outcome.message}")
        for host in self._site.cluster.up():
            if any(hold.is_in_progress for hold in holds_in(host.tags)):
                self._fail(NO_DEADLOCK, f"{host.name} still has the hold of a deploy that has ended")

    def _fail(self, rule: str, detail: str) -> NoReturn:
        raise InvariantViolationError(rule, detail, self._site.cluster.now, self._site.log)


class RecoveryCheck:
    """Checks the invariant from the first of `deploys` on. That list grows during the run."""

    def __init__(
        self, site: Site, balancers: Mapping[str, SimulatedBalancer], deploys: Sequence[SimulatedDeploy]
    ) -> None:
        self._site = site
        self._balancers = balancers
        self._deploys = deploys
        self._unused_since: dict[tuple[str, str], float] = {}  # by load balancer and healthy host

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
                raise InvariantViolationError(RECOVERS, detail, now, self._site.log)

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
