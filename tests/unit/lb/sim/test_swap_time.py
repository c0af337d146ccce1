"""The swap time of ``gossip-lb sim converge`` is the moment at which HAProxy has the change."""

from gossip.sim.experiment import Event, Setup
from lb.sim.experiment import SiteExperiment
from lb.sim.haproxy import CHANGE_DELAY


def test_swap_time_is_the_time_until_the_file_is_written_plus_the_delay_of_haproxy():
    measured, repeated = (SiteExperiment(Setup(profile="local"), 4, 0) for _ in range(2))
    measured.run()
    repeated.run()
    sample = measured.measure(Event.CRASH, measured.members.pop())
    subject = repeated.members.pop()
    written_at = repeated.cluster.now + sample.swap - CHANGE_DELAY
    repeated.perform(Event.CRASH, subject)
    repeated.cluster.run(written_at - 0.001)
    assert not repeated.is_applied(subject)
    repeated.cluster.run(written_at + 0.001)
    assert repeated.is_applied(subject)
