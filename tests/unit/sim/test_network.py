"""The simulated network: latency, loss, partitions, held packets, and bandwidth and size limits."""

from random import Random

import pytest

from gossip.sim.network import (
    MAX_HELD,
    RETRANSMISSIONS,
    RETRANSMIT_AFTER,
    Burst,
    Conditions,
    Latency,
    Network,
    NetworkFault,
)
from gossip.sim.schedule import Schedule

CALM = Conditions()
FIXED = Latency(shape="constant", low=0.01)


class Wire:
    """A network between the hosts a, b and c that records when each packet arrives."""

    def __init__(self, conditions=CALM, latency=FIXED):
        self.schedule = Schedule()
        self.network = Network(self.schedule, latency, conditions, Random(1))
        self.arrived = []

    def send(self, name, source="a", target="b", size=100):
        self.network.send(source, target, size, lambda: self.arrived.append((name, self.schedule.now)))

    def impose(self, *, sources="a", targets="b", both_ways=False, **conditions):
        fault = NetworkFault(Conditions(**conditions), sources, targets, both_ways=both_ways)
        self.network.impose(fault)
        return fault


@pytest.mark.parametrize("shape", ["constant", "uniform", "exponential", "lognormal"])
def test_latency_is_never_below_its_minimum(shape):
    sample = Latency(shape=shape, low=0.5, spread=0.25).sampler(Random(3))
    drawn = [sample() for _ in range(200)]
    assert min(drawn) >= 0.5
    assert len(set(drawn)) == (1 if shape == "constant" else 200)


def test_uniform_latency_stays_within_its_spread():
    sample = Latency(shape="uniform", low=1.0, spread=0.5).sampler(Random(3))
    assert max(sample() for _ in range(200)) < 1.5


def test_a_packet_arrives_after_its_latency():
    wire = Wire()
    wire.send("x")
    wire.schedule.run(1.0)
    assert wire.arrived == [("x", 0.01)]


def test_each_packet_is_lost_independently():
    wire = Wire(Conditions(loss=0.25))
    for number in range(1000):
        wire.send(number)
    wire.schedule.run(1.0)
    assert 700 < len(wire.arrived) < 800


def test_bursty_loss_drops_consecutive_packets():
    wire = Wire(Conditions(burst=Burst(enter=0.02, leave=0.1, loss=1.0)))
    for number in range(3000):
        wire.send(number)
    wire.schedule.run(1.0)
    got = {name for name, _ in wire.arrived}
    runs = [0]
    for number in range(3000):
        runs.append(0) if number in got else runs.__setitem__(-1, runs[-1] + 1)
    lengths = [length for length in runs if length]
    assert 5 < sum(lengths) / len(lengths) < 20  # uniform loss of the same amount would give 1.2


def test_a_duplicated_packet_arrives_twice():
    wire = Wire(Conditions(duplicate=1.0))
    wire.send("x")
    wire.schedule.run(1.0)
    assert [name for name, _ in wire.arrived] == ["x", "x"]


def test_reordered_packets_are_overtaken():
    wire = Wire(Conditions(reorder=0.5, reorder_by=1.0))
    for number in range(50):
        wire.send(number)
    wire.schedule.run(5.0)
    names = [name for name, _ in wire.arrived]
    assert sorted(names) == list(range(50))
    assert names != list(range(50))


def test_a_one_way_partition_blocks_one_direction():
    wire = Wire()
    wire.impose(loss=1.0)
    wire.send("there")
    wire.send("back", source="b", target="a")
    wire.schedule.run(1.0)
    assert [name for name, _ in wire.arrived] == ["back"]
    assert not wire.network.is_reachable("a", "b")
    assert wire.network.is_reachable("b", "a")


def test_a_symmetric_partition_blocks_both_directions_until_it_is_lifted():
    wire = Wire()
    partition = wire.impose(loss=1.0, both_ways=True)
    wire.send("there")
    wire.send("back", source="b", target="a")
    wire.send("aside", source="a", target="c")
    wire.network.lift(partition)
    wire.send("later")
    wire.schedule.run(1.0)
    assert [name for name, _ in wire.arrived] == ["aside", "later"]


def test_lifting_a_fault_twice_is_harmless():
    wire = Wire()
    partition = wire.impose(loss=1.0)
    wire.network.lift(partition)
    wire.network.lift(partition)
    assert wire.network.is_reachable("a", "b")


def test_held_packets_are_sent_when_the_fault_ends():
    wire = Wire()
    fault = wire.impose(hold=True)
    wire.send("x")
    wire.schedule.run(2.0)
    assert wire.arrived == []
    assert not wire.network.is_reachable("a", "b")
    wire.network.lift(fault)
    wire.schedule.run(3.0)
    assert wire.arrived == [("x", 2.01)]


def test_held_packets_beyond_the_limit_are_dropped():
    wire = Wire()
    fault = wire.impose(hold=True)
    fault.held = [("a", "b", 1, lambda: None)] * (MAX_HELD - 1)
    wire.send("last that fits")
    wire.send("one too many")
    assert len(fault.held) == MAX_HELD
    wire.network.lift(fault)
    wire.schedule.run(1.0)
    assert [name for name, _ in wire.arrived] == ["last that fits"]


def test_lift_all_ends_faults_but_keeps_permanent_conditions():
    wire = Wire(Conditions(loss=1.0))
    wire.impose(loss=1.0)
    wire.network.lift_all()
    assert not wire.network.is_reachable("a", "b")
    wire.network.clear_permanent_conditions()
    assert wire.network.is_reachable("a", "b")


def test_udp_may_be_blocked_while_tcp_works():
    wire = Wire()
    wire.impose(loss=1.0, only="udp")
    wire.send("x")
    wire.schedule.run(1.0)
    assert not wire.arrived
    assert wire.network.segments("a", "b", 100) == 0.01


def test_packets_queue_for_bandwidth_and_are_dropped_when_the_queue_is_full():
    wire = Wire()
    wire.impose(bandwidth=1000, backlog=0.25)
    for number in range(10):
        wire.send(number)
    wire.schedule.run(5.0)
    assert [round(at, 3) for _, at in wire.arrived] == [0.11, 0.21, 0.31]


def test_a_packet_at_the_size_limit_passes_and_one_byte_more_is_lost():
    wire = Wire(Conditions(max_bytes=100))
    wire.send("fits", size=100)
    wire.send("too long", size=101)
    wire.schedule.run(1.0)
    assert [name for name, _ in wire.arrived] == ["fits"]


def test_tcp_loss_adds_retransmission_delay_and_total_loss_fails():
    assert Wire(Conditions(loss=1.0)).network.segments("a", "b", 100) is None
    wire = Wire(Conditions(loss=0.5))
    times = {
        round(time - 0.01, 6)
        for time in (wire.network.segments("a", "b", 1) for _ in range(200))
        if time is not None
    }
    possible = [round(RETRANSMIT_AFTER * (2**tries - 1), 6) for tries in range(RETRANSMISSIONS + 1)]
    assert times <= set(possible)
    assert len(times) > 3


def test_tcp_is_slowed_by_delay_and_bandwidth_and_blocked_by_hold():
    wire = Wire(Conditions(delay=0.5, bandwidth=1000))
    assert wire.network.segments("a", "b", 1000) == pytest.approx(1.51)
    wire.impose(hold=True)
    assert wire.network.segments("a", "b", 1000) is None
