"""Builds scenarios of sites whose hosts deploy."""

from gossip.drain.protocol import TAG, VERSION
from gossip.sim.actions import OperatorCommand
from gossip.sim.scenario import Scenario
from lb.sim.roles import BACKEND, BALANCER, OUTLIVES, POOL


def site(*commands, servers=3, duration=30.0):
    """Return a site with the load balancer n0, and `commands` at second 5 or at their own times."""
    timed = [(5.0, each) if isinstance(each, str) else each for each in commands]
    acts = [OperatorCommand(at=at, what=what) for at, what in timed]
    return Scenario(
        nodes=1 + servers,
        start="agreed",
        tags={"n0": BALANCER | {TAG: VERSION}, f"n1..n{servers}": BACKEND | OUTLIVES | {POOL: "web"}},
        duration=duration,
        acts=(*acts, OperatorCommand(at=duration, what="expect-deploys ended")),
    )
