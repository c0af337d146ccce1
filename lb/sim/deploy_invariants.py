"""The invariants of ``gossip deploy``, checked against what really happens on a simulated site.

A deploy's warning announces a `Risk` for the load balancers that it names. These violations are excused:

- A new request during the command: by `NO_CONTACT` or `Risk.LAST_SERVER`, or if the deploy is superseded.
- A request in flight when the command starts: by any risk.
- A missing health check: by `Risk.NO_BALANCER_KNOWN`, or if the load balancer is absent at the deploy's exit.

`rollout_invariants` and `recovery_invariant` have the invariants that concern several hosts.
"""

from collections.abc import Mapping, Sequence
from typing import NoReturn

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
"""Seconds that a deploy may need to announce itself. Deploys that start closer together have no order."""

NO_CONTACT = frozenset({Risk.NO_BALANCER_KNOWN, Risk.BALANCER_ABSENT})
"""The risks with which a deploy goes on without a load balancer's permission."""
_EXCUSES_FOR_NEW_REQUEST = NO_CONTACT | {Risk.LAST_SERVER}


class DeployCheck:
    """Checks the invariants for `deploys`, a list that grows during the run."""

    def __init__(
        self, site: Site, balancers: Mapping[str, SimulatedBalancer], deploys: Sequence[SimulatedDeploy]
    ) -> None:
        self._site = site
        self._balancers = balancers
        self._deploys = deploys

    def check_request(self, balancer: str, server: Server) -> None:
        """Check a request that `balancer` sends to `server` now."""
        for deploy in self._deploys:
            is_changing = deploy.is_command_running and deploy.host_name == server.member
            if not is_changing or self._is_superseded(deploy):
                continue
            if deploy.announced_risks(balancer).isdisjoint(_EXCUSES_FOR_NEW_REQUEST):
                self._fail(NO_REQUEST, f"{balancer} sent a request during the command of {deploy}")

    def _is_superseded(self, deploy: SimulatedDeploy) -> bool:
        """Return whether `deploy` has ended, and a later deploy on its host has started a command.

        A killed deploy leaves its command running. The later deploy may rightly return the host to
        rotation meanwhile. While a deploy runs, its `ended_at` is infinite.
        """
        later = (
            each
            for each in self._deploys
            if each.host_name == deploy.host_name and each.started_at >= deploy.ended_at
        )
        return any(each.command_started_at is not None for each in later)

    def check_command(self, deploy: SimulatedDeploy) -> None:
        """Check the site at the moment when the command of `deploy` starts."""
        self._expect_no_requests(deploy)
        self._expect_no_later_command(deploy)

    def _expect_no_requests(self, deploy: SimulatedDeploy) -> None:
        for name, balancer in self._balancers.items():
            if balancer.haproxy.requests_at(deploy.host_name) and not deploy.announced_risks(name):
                self._fail(NO_REQUEST, f"{name} has a request in flight as the command of {deploy} starts")

    def _expect_no_later_command(self, deploy: SimulatedDeploy) -> None:
        for other in self._deploys:
            has_run = other.host_name == deploy.host_name and other.command_started_at is not None
            if has_run and other.started_at > deploy.started_at + MAX_START_DELAY:
                self._fail(LATER_WINS, f"{deploy} has started its command after {other}")

    def check_exit(self, deploy: SimulatedDeploy, outcome: DeployOutcome) -> None:
        """Check that a successful `deploy` has waited for a health check of its new release."""
        if outcome.exit_code:
            return
        host = self._site.cluster.hosts[deploy.host_name]
        address = host.address.host, int(host.tags.get("port", BACKEND["port"]))
        for name, balancer in self._balancers.items():
            # `NO_CONTACT` would excuse too much, because an absent load balancer may have returned since.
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

    def _fail(self, rule: str, detail: str) -> NoReturn:
        raise InvariantViolationError(rule, detail, self._site.cluster.now, self._site.log)
