"""When one node sends a new broadcast at once, and how many datagrams that can cost."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.swim.config import SwimConfig, fast_fanout, transmissions
from gossip.swim.fast_gossip import MAX_BURST_ROUNDS, QUIET_PERIOD, REPAIR_FANOUT
from gossip.wire.codec import encode
from gossip.wire.messages import Alive
from tests.unit.properties.strategies import PARTS
from tests.unit.swim.harness import Rig, address_of, alive

LAN = SwimConfig.lan()
PEERS = [f"n{number}" for number in range(1, 32)]


def rested(config=LAN, seconds=60.0):
    rig = Rig(config, members=PEERS)
    rig.stop_probing()
    rig.stop_anti_entropy()
    rig.drain_queue()
    rig.advance(seconds)
    rig.clear_records()
    return rig


def sent_at_once(rig):
    """Deliver new tags of a member, and return the packets that the node sends in the same step."""
    rig.clear_records()
    rig.receive(alive("n1", rig.member("n1").incarnation + 1))
    return rig.packets()


def test_new_broadcast_goes_to_several_members_at_once_and_a_duplicate_to_none():
    rig = rested()
    assert len({packet.to for packet in sent_at_once(rig)}) == REPAIR_FANOUT
    rig.clear_records()
    rig.receive(rig.member("n1").alive)
    assert rig.packets() == []


@pytest.mark.parametrize("change", [{"direct_rate": 0}, {"max_recipients": len(PEERS) - 1}])
def test_update_gets_a_full_round_if_direct_sends_do_not_reach_all_members(change):
    assert len(sent_at_once(rested(replace(LAN, **change)))) == fast_fanout(32)


def test_refutation_gets_a_full_round():
    rig = rested()
    rig.suspect(rig.me.name, incarnation=rig.me.incarnation)
    assert len({packet.to for packet in rig.packets()}) >= fast_fanout(32)


def test_upper_layer_can_demand_a_full_round():
    rig = rested()
    assert rig.layer.queue.unsent_keys() == []
    rig.layer.queue.enqueue(b"news")
    assert len({packet.to for packet in sent_at_once(rig)}) == fast_fanout(32)


def test_round_replaces_only_one_of_the_timed_transmissions():
    rig = rested()
    sent_at_once(rig)
    rig.advance(5.0)
    targets = [to for _, to in rig.sent(Alive)]
    assert len(targets) == len(set(targets)) == REPAIR_FANOUT + transmissions(LAN, 32) - 1


def test_round_skips_members_that_are_gone():
    rig = rested()
    for name in PEERS[2:]:
        rig.declare_dead(name)
    rig.drain_queue()
    rig.advance(QUIET_PERIOD)
    assert {packet.to for packet in sent_at_once(rig)} == {address_of("n1"), address_of("n2")}


def test_default_configuration_waits_for_the_tick():
    assert sent_at_once(rested(SwimConfig())) == []


@pytest.mark.parametrize("config", [LAN, SwimConfig.wan(), SwimConfig.local()])
def test_burst_falls_back_to_ticks_until_a_quiet_period_has_passed(config):
    rig = rested(config)
    assert [bool(sent_at_once(rig)) for _ in range(MAX_BURST_ROUNDS + 1)] == [True] * MAX_BURST_ROUNDS + [
        False
    ]
    for _ in range(10):
        rig.advance(0.9 * QUIET_PERIOD)
        assert sent_at_once(rig) == []
    rig.advance(1.1 * QUIET_PERIOD)
    assert sent_at_once(rig)


def test_node_that_has_just_started_waits_for_the_tick():
    assert sent_at_once(rested(seconds=0.9 * QUIET_PERIOD)) == []


@pytest.mark.parametrize(("lag", "is_sent"), [(0.09, True), (0.11, False)])
def test_node_whose_timers_are_late_waits_for_the_tick(lag, is_sent):
    rig = rested()
    rig.node.health.woke(lag, rig.now)
    assert bool(sent_at_once(rig)) is is_sent


PAUSES = st.sampled_from([0.0, 0.0, 0.1, 0.5, 1.0])


@given(st.lists(st.tuples(st.lists(PARTS, max_size=2), PAUSES, st.integers(1, 12)), max_size=8))
def test_rounds_stay_within_the_rate_in_every_period_whatever_peers_send(steps):
    rig = rested()
    rounds = []
    for parts, pause, repeats in steps:
        for _ in range(repeats):
            rig.advance(pause)
            rig.clear_records()
            new_member = encode(alive(f"n{100 + len(rig.node.table)}"))
            rig.node.receive_packet([*parts, new_member], address_of("n1"), rig.now)
            if datagrams := [packet for packet in rig.packets() if new_member in packet.parts]:
                assert len(datagrams) <= fast_fanout(len(rig.node.table))
                rounds.append(rig.now)
    for first, last in combinations(range(len(rounds)), 2):
        allowed = MAX_BURST_ROUNDS + LAN.fast_gossip_rate * (rounds[last] - rounds[first])
        assert last - first + 1 <= allowed + 1e-6


def test_a_node_without_peers_keeps_its_broadcast_unsent():
    rig = Rig(SwimConfig.lan())
    rig.node.announce(b"new", rig.now + 10, 0)
    assert rig.node.queue.has_unsent
