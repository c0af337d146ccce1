"""Plays a scenario with simulated load balancers."""

from gossip.sim.run import ScenarioRun
from lb.sim.fleet import BalancerFleet

FOUND = (17, 26, 66, 122, 160, 203, 282, 331, 365, 571, 754, 766, 835, 970, 1128, 1398, 1679)
"""Seeds that once violated an invariant, or that do so when one of the policy's rules is disabled."""


def play(scenario):
    trial = ScenarioRun(scenario)
    balancers = BalancerFleet(trial.cluster)
    trial.cluster.observers.append(balancers)
    return trial.run().failure, balancers
