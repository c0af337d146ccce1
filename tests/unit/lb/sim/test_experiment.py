"""The load balancer's part in the runs of ``gossip-lb sim converge``."""

from gossip.serf.effects import MemberSuspected
from gossip.sim.experiment import Setup
from lb.sim.experiment import BALANCER_NAME, SiteExperiment
from tests.unit.sim.harness import Watcher


def test_load_balancer_suspects_a_crashed_server_before_the_other_members_do():
    experiment = SiteExperiment(Setup(profile="wan"), 6, 0)  # the regular probes are 5 s apart
    experiment.cluster.observers.append(watcher := Watcher())
    experiment.run()
    first = next(name for name, effect in watcher.told_effects if isinstance(effect, MemberSuspected))
    assert first == BALANCER_NAME
