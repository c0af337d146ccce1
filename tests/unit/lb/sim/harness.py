"""Plays a scenario with simulated load balancers."""

from msgspec.structs import replace

from gossip.sim.run import ScenarioRun
from lb.sim.fleet import BalancerFleet
from lb.sim.roles import WAIT_FOR_SERVER, is_balancer

FOUND = (17, 26, 66, 122, 160, 203, 282, 331, 365, 571, 754, 766, 835, 970, 1128, 1398, 1679)
"""Seeds that once violated an invariant, or that do so when one of the policy's rules is disabled."""


def play(scenario):
    trial = ScenarioRun(scenario)
    balancers = BalancerFleet(trial.cluster)
    trial.cluster.observers.append(balancers)
    return trial.run().failure, balancers


def without_wait(scenario):
    """Return `scenario` with ``wait_for_server = "0s"``: a wait hides a short gap from the clients."""
    no_wait = {WAIT_FOR_SERVER: "0s"}
    tags = {name: each | no_wait if is_balancer(each) else each for name, each in scenario.tags.items()}
    return replace(scenario, tags=tags)
