"""The model of Serf in ``gossip-lb sim converge``: its event handler, and its error against real Serf."""

from math import inf
from statistics import median

import pytest

from gossip.sim.executor import BLOCKED
from gossip.sim.experiment import Event, Setup
from gossip.sim.network import NetworkFault
from lb.sim.experiment import BALANCER_NAME, SerfSiteExperiment
from lb.sim.serf_handler import BATCH_TIME, SerfHandler

REAL_SERF = {
    Event.JOIN: (0.459, 1.459),
    Event.LEAVE: (0.978, 1.995),
    Event.CRASH: (8.22, 9.44),
    Event.VANISH: (8.57, 9.84),
}
"""Median seconds until all know, and until the swap, from `make bench` with 32 agents of Serf 0.9.4."""


def test_medians_are_near_those_of_real_serf():
    samples = [sample for run in range(5) for sample in SerfSiteExperiment(Setup(), 32, run).run()]
    for event, real in REAL_SERF.items():
        chosen = [each for each in samples if each.event is event]
        simulated = median(each.all for each in chosen), median(each.swap for each in chosen)
        assert simulated == pytest.approx(real, rel=0.25), event


def test_each_change_of_the_servers_is_one_swap_and_a_tag_change_is_none():
    for sample in SerfSiteExperiment(Setup(), 4, 0).run():
        assert sample.swaps == (0 if sample.event is Event.TAGS else 1)
        assert (sample.swap is None) is (sample.event is Event.TAGS)


def test_changes_within_the_batch_time_are_one_swap_and_begin_no_further_batch():
    cluster = SerfSiteExperiment(Setup(), 3, 0).cluster
    handler = SerfHandler(cluster, cluster.hosts[BALANCER_NAME])
    cluster.observers.append(handler)
    cluster.boot(cluster.hosts[BALANCER_NAME])
    for name, at in (("n0", 3.0), ("n1", 3.6), ("n2", 4.2)):
        cluster.run(at)
        cluster.boot(cluster.hosts[name])
        cluster.join(cluster.hosts[name], [BALANCER_NAME])
    cluster.run(9.0)
    assert handler.swaps[-2:] == [
        (pytest.approx(3.0 + BATCH_TIME, abs=0.01), {"n0", "n1"}),
        (pytest.approx(4.2 + BATCH_TIME, abs=0.01), {"n2"}),
    ]


def test_swap_for_another_member_is_not_the_swap_of_an_event_that_never_arrives():
    experiment = SerfSiteExperiment(Setup(), 3, 0)
    experiment.run()
    cluster = experiment.cluster
    cluster.crash(experiment.members.pop())
    cluster.network.impose(NetworkFault(BLOCKED, ["new"], cluster.hosts, both_ways=True))
    sample = experiment.measure(Event.JOIN, cluster.add("new"))
    assert (sample.swap, sample.swaps) == (inf, 1)


def test_tag_change_begins_a_batch_too():
    experiment = SerfSiteExperiment(Setup(), 3, 0)
    experiment.run()
    experiment.perform(Event.TAGS, experiment.members[0])
    balancer = experiment.cluster.hosts[BALANCER_NAME]
    handler = SerfHandler(experiment.cluster, balancer)
    experiment.cluster.observers.append(handler)
    experiment.cluster.run(experiment.cluster.now + 3)
    assert len(handler.swaps) == 1
