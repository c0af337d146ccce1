"""The figures of one measured event equal those that an independent observer counts."""

import pytest

from gossip.serf.effects import MemberUpdated
from gossip.sim.experiment import Event, Experiment, SerfExperiment, Setup
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from gossip.wire.messages import USER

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
    assert second < third < last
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
