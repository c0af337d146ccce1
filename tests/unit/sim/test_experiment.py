"""The figures of one measured event equal those that an independent observer counts."""

from functools import partial
from math import inf

import pytest

from gossip.serf.effects import JoinEnded, MemberUpdated
from gossip.sim.executor import BLOCKED
from gossip.sim.experiment import Event, Experiment, SerfExperiment, Setup
from gossip.sim.network import NetworkFault
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from gossip.wire.messages import USER
from tests.unit.sim.harness import Watcher

IP_AND_UDP_HEADERS = 28


class Meter(Observer):
    """Records when each host reports an update."""

    def __init__(self):
        self.updated_at = {}

    def told(self, host, effects, now):
        for effect in effects:
            if isinstance(effect, MemberUpdated):
                self.updated_at[host] = now


def test_sample_covers_only_its_own_period_and_the_running_members():
    experiment = Experiment(Setup(latency=0.02), 6, 0)
    experiment.run()  # leaves five running members, three stopped hosts, and earlier traffic
    cluster, began = experiment.cluster, experiment.cluster.now
    cluster.observers.append(meter := Meter())
    subject, *others = experiment.members
    sent_before = sum(host.bytes_sent for host in experiment.members)
    sample = experiment.measure(Event.TAGS, subject)
    _, second, third, last = sorted(meter.updated_at[host] - began for host in others)
    assert 0.02 <= second < third < last
    assert (sample.half, sample.all) == (second, last)
    sent = sum(host.bytes_sent for host in experiment.members) - sent_before
    assert sample.traffic * 5 * (cluster.now - began) == pytest.approx(sent)


def test_traffic_counts_each_datagram_with_its_headers():
    experiment = Experiment(Setup(), 2, 0)
    sender, receiver = experiment.members
    experiment.cluster.boot(sender)
    experiment.cluster.command(
        sender, lambda node, _: node.swim.send_user(receiver.address, bytes(99)), "sends"
    )
    assert sender.bytes_sent == IP_AND_UDP_HEADERS + len(USER) + 99


def test_serf_model_has_none_of_our_additions():
    assert SerfExperiment(Setup(), 2, 0).cluster.config.swim == SwimConfig(memberlist_gossip=True)


def test_serf_model_keeps_the_timing_of_its_profile():
    swim = SerfExperiment(Setup(profile="wan"), 2, 0).cluster.config.swim
    assert (swim.probe_interval, swim.gossip_nodes, swim.suspicion_mult) == (5.0, 4, 6)
    assert (swim.fast_gossip_rate, swim.verifiers, swim.memberlist_gossip) == (0, 0, True)


def test_event_never_arrives_if_all_packets_are_lost():
    experiment = Experiment(Setup(loss=1.0), 2, 0)
    for host in experiment.members:
        experiment.cluster.boot(host)
    experiment.cluster.make_converged(experiment.members)
    assert experiment.measure(Event.TAGS, experiment.members[0]).all == inf


@pytest.mark.parametrize("blocked_for", [0, 90])
def test_failed_join_counts_as_failed_and_is_repeated_until_it_succeeds(blocked_for):
    experiment = Experiment(Setup(), 1, 0)
    cluster = experiment.cluster
    cluster.observers.append(watcher := Watcher())
    cluster.boot(experiment.members[0])
    if blocked_for:
        cluster.network.impose(fault := NetworkFault(BLOCKED, ["new"], ["n0"], both_ways=True))
        cluster.schedule.at(blocked_for, partial(cluster.network.lift, fault))
    sample = experiment.measure(Event.JOIN, cluster.add("new"))
    *failures, last = (each.contacted for _, each in watcher.told_effects if isinstance(each, JoinEnded))
    assert (sample.all == inf, any(failures), last) == (bool(blocked_for), False, 1)
