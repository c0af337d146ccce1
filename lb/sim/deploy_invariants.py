"""The invariants of ``gossip deploy``, checked against what really happens on a simulated site.

A deploy drains its host at every load balancer, runs the operator's *command*, and waits for a health check.
If the deploy must go on without a drain, it warns. Such a warning announces a `Risk` for the load balancers
that it names, and excuses some violations. Each check's docstring says which.

A deploy requests the drain with a *hold*, which is a tag of its host's member.

A load balancer is *absent* while it has failed or left, and the deploy has stopped waiting for it.

`rollout_invariants` and `recovery_invariant` have the invariants that concern several hosts.
"""

from collections.abc import Mapping, Sequence
from typing import NoReturn

from msgspec import Struct

from gossip.deploy.host import Risk
from gossip.deploy.outcome import DeployOutcome
from gossip.drain.holds import holds_in
from gossip.sim.errors import InvariantViolationError
from lb.policy.plan import Server
from lb.sim.balancer import SimulatedBalancer
from lb.sim.deploy_host import SimulatedDeploy, Site
from lb.sim.roles import BACKEND

# The invariants, as a violation's report names them.
NO_REQUEST = "no request reaches a service while its deploy's command runs, unless the deploy has warned"
FRESH_CHECK = (
    "exit code 0 implies a health check after the command, at every load balancer that is not absent"
)
NO_DEADLOCK = "every deploy ends, and succeeds in a healthy cluster"
LATER_WINS = "on one host, no command starts after the command of a later deploy"
MAX_START_DELAY = 12.0
"""Seconds that a deploy may need to publish its hold. Deploys that start closer together have no order."""

DRAIN_UNCONFIRMED = frozenset({Risk.NO_BALANCER_KNOWN, Risk.BALANCER_ABSENT})
"""The risks with which a deploy goes on although a load balancer has not confirmed the drain."""
_EXCUSES_FOR_NEW_REQUEST = DRAIN_UNCONFIRMED | {Risk.LAST_SERVER}  # a backend's last server is not drained


class SiteCheck(Struct, eq=False):
    """The base of the checks on a site's deploys. The list of deploys grows during the run."""

    _site: Site
    _balancers: Mapping[str, SimulatedBalancer]
    _deploys: Sequence[SimulatedDeploy]

    def _fail(self, rule: str, detail: str) -> NoReturn:
        raise InvariantViolationError(rule, detail, self._site.cluster.now, self._site.log)


class DeployCheck(SiteCheck):
    """Checks the invariants of each single deploy."""

    def check_request(self, balancer: str, server: Server) -> None:
        """Fail if `balancer` sends a new request to `server` while a deploy's command runs on that host.

        A deploy is excused if it has warned of an unconfirmed drain or a last server, or is superseded.
        """
        for deploy in self._deploys:
            is_changing = deploy.is_command_running and deploy.host_name == server.member
            if not is_changing or self._is_superseded(deploy):
                continue
            if deploy.announced_risks(balancer).isdisjoint(_EXCUSES_FOR_NEW_REQUEST):
                self._fail(NO_REQUEST, f"{balancer} sent a request during the command of {deploy}")

    def _is_superseded(self, deploy: SimulatedDeploy) -> bool:
        """Return whether a deploy that began after the end of `deploy` has started a command on that host.

        A killed deploy leaves its command running. Its successor may rightly return the host to rotation
        meanwhile. While a deploy runs, its `ended_at` is infinite, so it has no successor.
        """
        successors = (
            each
            for each in self._deploys
            if each.host_name == deploy.host_name and each.started_at >= deploy.ended_at
        )
        return any(each.command_started_at is not None for each in successors)

    def check_command(self, deploy: SimulatedDeploy) -> None:
        """Check the site at the moment when the command of `deploy` starts."""
        self._expect_no_requests(deploy)
        self._expect_no_later_command(deploy)

    def _expect_no_requests(self, deploy: SimulatedDeploy) -> None:
        """Fail if the host of `deploy` has a request in flight.

        Any announced risk is an excuse here, including a drain that has timed out with open requests.
        """
        for name, balancer in self._balancers.items():
            if balancer.haproxy.requests_at(deploy.host_name) and not deploy.announced_risks(name):
                self._fail(NO_REQUEST, f"{name} has a request in flight as the command of {deploy} starts")

    def _expect_no_later_command(self, deploy: SimulatedDeploy) -> None:
        """Fail if a deploy that began clearly after `deploy` has already started its command on that host."""
        for other in self._deploys:
            has_run = other.host_name == deploy.host_name and other.command_started_at is not None
            if has_run and other.started_at > deploy.started_at + MAX_START_DELAY:
                self._fail(LATER_WINS, f"{deploy} has started its command after {other}")

    def check_exit(self, deploy: SimulatedDeploy, outcome: DeployOutcome) -> None:
        """Check that a successful `deploy` has waited for each load balancer's check of the new release.

        The deploy cannot wait for a load balancer that it does not know, or that is still absent at its exit.
        A load balancer that was absent for a while, and is back before the exit, must check the release too.
        """
        if outcome.exit_code:
            return
        host = self._site.cluster.hosts[deploy.host_name]
        port = int(host.tags.get("port", BACKEND["port"]))  # `BACKEND` has a simulated server's usual tags
        address = host.address.host, port
        for name, balancer in self._balancers.items():
            if name in outcome.absent_balancers or Risk.NO_BALANCER_KNOWN in deploy.announced_risks(name):
                continue
            is_fresh = balancer.haproxy.passed_check_at.get(address, 0.0) >= deploy.command_ended_at
            if not is_fresh:
                self._fail(FRESH_CHECK, f"{deploy} has succeeded without a health check by {name}")

    def expect_ended(self, *, must_succeed: bool) -> None:
        """Check that all deploys have ended, and that no member's tags still announce a running deploy."""
        for deploy in self._deploys:
            if deploy.is_running:
                self._fail(NO_DEADLOCK, f"{deploy} is still running")
            if must_succeed and (deploy.outcome is None or deploy.outcome.exit_code):
                self._fail(NO_DEADLOCK, f"{deploy} has failed: {deploy.outcome and deploy.outcome.message}")
        for host in self._site.cluster.up():
            if any(hold.is_in_progress for hold in holds_in(host.tags)):
                self._fail(NO_DEADLOCK, f"{host.name} still has the hold of a deploy that has ended")
