"""A simulated site whose state a test sets directly, to see how the invariants of deploys judge it."""

from collections import deque

from gossip.deploy.host import DeployWarning
from gossip.deploy.outcome import DeployOutcome, Result
from gossip.drain.protocol import TAG, VERSION
from gossip.sim.cluster import NO_HOST, Cluster
from gossip.sim.errors import InvariantViolationError
from lb.sim.balancer import SimulatedBalancer
from lb.sim.deploys import Deploys
from lb.sim.roles import BACKEND, BALANCER, POOL
from lb.sim.servers import Servers
from tests.unit.sim.harness import LOCAL


class StagedSite:
    """The load balancer n0, and a host for each of `pools`. The time is 100 s, and clocks are 1,000 s ahead.

    No gossip-lb runs. HAProxy therefore has no servers, and no deploy gets a turn. After 2 s, the
    clients would report that the site is down.
    """

    def __init__(self, pools=("web", "web")):
        self.cluster, self.log = Cluster(1, LOCAL), deque()
        self.hosts, self.servers = self.cluster.hosts, Servers(self.cluster)
        self.wait(100)
        self.cluster.add("n0", tags=BALANCER | {TAG: VERSION}, offset=1000)
        for number, pool in enumerate(pools, 1):
            self.servers.listen(self.cluster.add(f"n{number}", tags=BACKEND | {POOL: pool}, offset=1000))
        balancer = SimulatedBalancer(self.cluster, self.servers, self.hosts["n0"], self.log)
        self.haproxy = balancer.haproxy
        self.deploys = Deploys(self.cluster, self.servers, {"n0": balancer}, self.log)
        for name in self.hosts:
            self.restart(name)
        self.cluster.make_converged(self.cluster.up())

    def wait(self, seconds):
        self.cluster.schedule.run(self.cluster.now + seconds)

    def restart(self, name):
        """Start an agent that knows no other member."""
        self.cluster.restart(self.hosts[name])
        self.deploys.started(self.hosts[name])

    def member(self, name):
        """Return the load balancer's entry for a host."""
        return self.hosts["n0"].node.member(name)

    def order(self, command):
        self.deploys.handle_event(f"{NO_HOST} {command}")

    def deploy(self, name, flags="", **state):
        """Return a deploy that waits for its turn. Its command would take 2 s."""
        self.order(f"gossip-deploy {name} good 2 0 {flags}")
        self.wait(0)
        deploy = self.deploys.started_so_far[-1]
        for attribute, value in state.items():
            assert hasattr(deploy, attribute)
            setattr(deploy, attribute, value)
        return deploy


def warn(deploy, risk, balancer="n0"):
    deploy.warn(DeployWarning("take care", risk, [balancer]))


def outcome(result=Result.OK, *, changed=True, absent=()):
    return DeployOutcome("d0", result, int(result is not Result.OK), "", changed, (), (), (), absent, (), {})


def violated(action, *arguments):
    """Return the invariant that `action` finds violated, or None."""
    try:
        action(*arguments)
    except InvariantViolationError as error:
        return error.rule
    return None
