"""Tests of `SwimNode` as a whole: packet dispatch, the gossip timer and periodic push/pulls."""

from collections import Counter
from itertools import pairwise
from math import inf
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.swim.config import SwimConfig
from gossip.swim.effects import MessageRejected, OpenPushPull
from gossip.swim.gossip_timer import GOSSIP, GossipDue
from gossip.swim.node import MAX_QUEUED_MESSAGES, MAX_REPORTED_ROWS, MAX_REQUESTS, PushPullDue
from gossip.swim.state import SuspicionEnds
from gossip.swim.timers import Timer
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import (
    Ack,
    Dead,
    IndirectPing,
    MemberState,
    Nack,
    Ping,
    PushPull,
    Suspect,
    UserMessage,
)
from tests.unit.swim.harness import ME, PORT, UNKNOWN_PEER, Rig, address_of, alive, host, row

OTHERS = ("n1", "n2", "n3", "n4", "n5")
EVENT = b"\x08event"


def make_rig(*members: str, config: SwimConfig | None = None, seed: int = 1) -> Rig:
    rig = Rig(config, members=members, seed=seed)
    rig.stop_probing()
    rig.stop_anti_entropy()
    rig.advance(10.0)
    rig.drain_queue()
    rig.clear_records()
    return rig


def gossip_times(rig: Rig, ticks: int) -> list[float]:
    """Return the times of the next gossip ticks."""
    times = []
    for _ in range(ticks):
        rig.fire_until(GossipDue)
        times.append(rig.now)
    return times


# --- packets ----------------------------------------------------------------------------------------------


def test_an_invalid_message_is_counted_and_reported_and_the_others_are_handled():
    rig = make_rig()
    rig.receive_bytes(b"\xfe nonsense", encode(alive("n1")), b"", b"\x03\xc1")
    assert rig.state("n1") is MemberState.ALIVE
    assert rig.node.rejected == 3
    assert [effect.source for effect in rig.emitted(MessageRejected)] == [str(UNKNOWN_PEER)] * 3


def make_ping(number: int) -> Ping:
    return Ping(number, ME)


def make_indirect_ping(number: int) -> IndirectPing:
    return IndirectPing(number, host("n2"), PORT, "n2")


@pytest.mark.parametrize(("make_ping", "answer"), [(make_ping, Ack), (make_indirect_ping, Ping)])
def test_requests_in_a_datagram_are_answered_only_up_to_the_limit(make_ping, answer):
    rig = make_rig()
    rig.receive(*map(make_ping, range(1, MAX_REQUESTS + 2)), alive("n1"))
    assert len(rig.sent(answer)) == MAX_REQUESTS
    assert [effect.reason for effect in rig.emitted(MessageRejected)] == [
        "more than 2 requests of one kind in a datagram"
    ]
    assert rig.state("n1") is MemberState.ALIVE
    rig.clear_records()
    rig.receive(make_ping(9))
    assert len(rig.sent(answer)) == 1


def test_pings_and_indirect_pings_have_separate_limits():
    rig = make_rig()
    rig.receive(make_ping(1), make_ping(2), make_indirect_ping(1), make_indirect_ping(2))
    assert rig.node.rejected == 0


def test_a_request_that_is_repeated_in_a_datagram_is_answered_once():
    rig = make_rig()
    rig.receive(make_ping(1), make_ping(1), make_ping(1), make_ping(2))
    assert [ack.seq for ack, _ in rig.sent(Ack)] == [1, 2]
    assert rig.node.rejected == 0


def test_an_indirect_ping_that_is_repeated_in_a_datagram_is_relayed_once():
    rig = make_rig()
    rig.receive(make_indirect_ping(1), make_indirect_ping(1))
    assert len(rig.sent(Ping)) == 1


def test_a_truncated_alive_message_is_rejected():
    rig = make_rig()
    rig.receive_bytes(encode(alive("n1"))[:-1])
    assert rig.node.rejected == 1


def test_an_empty_packet_has_no_effect():
    rig = make_rig("n1")
    rig.now += 1.0
    rig.node.receive_packet([], address_of("n1"), rig.now)
    assert rig.node.last_heard < rig.now
    assert rig.effects == []


def test_last_heard_is_unset_before_the_first_packet():
    assert Rig().node.last_heard == -inf


def test_a_valid_packet_from_a_known_member_updates_last_heard():
    rig = make_rig("n1")
    rig.receive(Nack(1), source=address_of("n1"))
    assert rig.node.last_heard == rig.now


@pytest.mark.parametrize(
    "prepare",
    [lambda r: r.suspect("n1"), lambda r: r.declare_dead("n1"), lambda r: r.declare_dead("n1", "n1")],
)
def test_packets_from_suspect_dead_or_left_members_do_not_update_last_heard(prepare):
    rig = make_rig("n1")
    prepare(rig)
    rig.now += 1.0
    rig.receive(Nack(1), source=address_of("n1"))
    assert rig.node.last_heard < rig.now


def test_packets_from_unknown_peers_do_not_update_last_heard():
    rig = make_rig("n1")
    rig.now += 1.0
    rig.receive(Nack(1), source=UNKNOWN_PEER)
    assert rig.node.last_heard < rig.now


def test_an_ack_for_our_probe_updates_last_heard_from_any_address():
    rig = Rig(members=["n1"])
    ping, _ = rig.begin_probe()
    rig.ack(ping, source=UNKNOWN_PEER)
    assert rig.node.last_heard == rig.now


def test_an_unexpected_ack_does_not_update_last_heard():
    rig = Rig(members=["n1"])
    ping, _ = rig.begin_probe()
    rig.receive(Ack(ping.seq + 1), source=UNKNOWN_PEER)
    assert rig.node.last_heard < rig.now


def test_an_ack_for_a_relayed_ping_does_not_update_last_heard():
    rig = make_rig("n1")
    rig.now += 1.0
    rig.receive(IndirectPing(5, host("n9"), PORT, "n9", True), source=UNKNOWN_PEER)
    (ping,) = (message for message, _ in rig.sent(Ping))
    rig.receive(Ack(ping.seq), source=UNKNOWN_PEER)
    assert len(rig.sent(Ack)) == 1
    assert rig.node.last_heard < rig.now


def test_invalid_messages_from_a_members_address_do_not_update_last_heard():
    rig = make_rig("n1")
    rig.now += 1.0
    rig.receive_bytes(b"\xfe", b"\xff", source=address_of("n1"))
    rig.receive_bytes(b"\xfe", encode(UserMessage(b"not yet validated")), source=address_of("n1"))
    assert rig.node.last_heard < rig.now
    rig.receive_bytes(b"\xfe", encode(Nack(1)), source=address_of("n1"))
    assert rig.node.last_heard == rig.now


def test_a_known_alive_message_is_ignored_every_time():
    rig = make_rig("n1", "n2")
    rig.declare_dead("n2")
    rig.drain_queue()
    before = list(map(str, rig.node.local_state(join=False).nodes))
    for _ in range(3):
        rig.receive_bytes(encode(alive("n1")), encode(alive("n2")), encode(alive(ME)))
    assert list(map(str, rig.node.local_state(join=False).nodes)) == before
    assert rig.queued() == []


# --- leave broadcasts -------------------------------------------------------------------------------------


@pytest.mark.parametrize("claim", [Suspect(1, "n1", "n2"), Dead(1, "n1", "n2")])
def test_a_reporter_that_accuses_a_left_member_is_sent_the_leave_message(claim):
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", "n1", incarnation=3)
    rig.clear_records()
    rig.receive(claim)
    assert rig.sent(Dead) == [(Dead(3, "n1", "n1"), address_of("n2"))]


@pytest.mark.parametrize(
    ("accused", "incarnation", "reporter"),
    [
        ("n1", 2, "n2"),  # the member has apparently rejoined since it left
        ("n3", 1, "n2"),  # the member has not left
        ("n9", 1, "n2"),  # the member is unknown
        ("n1", 1, "n9"),  # the reporter is unknown
        ("n1", 1, "n4"),  # the reporter is dead
        ("n1", 1, "n1"),  # the member is its own reporter
        ("n1", 1, ME),
    ],
)
def test_the_leave_message_is_not_resent_in_other_cases(accused, incarnation, reporter):
    rig = make_rig("n1", "n2", "n3", "n4")
    rig.declare_dead("n1", "n1")
    rig.declare_dead("n4")
    rig.clear_records()
    rig.receive(Dead(incarnation, accused, reporter))
    assert rig.sent(Dead) == []


# --- streams ----------------------------------------------------------------------------------------------


def test_local_state_includes_members_in_every_state():
    rig = make_rig("n1", "n2", "n3", "n4")
    rig.suspect("n2")
    rig.declare_dead("n3")
    rig.declare_dead("n4", "n4")
    state = rig.node.local_state(join=True)
    assert state.join
    assert [(r.name, r.state) for r in state.nodes] == [
        (ME, MemberState.ALIVE),
        ("n1", MemberState.ALIVE),
        ("n2", MemberState.SUSPECT),
        ("n3", MemberState.DEAD),
        ("n4", MemberState.LEFT),
    ]


def test_a_peer_with_incompatible_versions_is_rejected():
    rig = make_rig()
    foreign = bytes((1, 9, 9, 2, 5, 5))
    with pytest.raises(RemoteProtocolError, match="protocol version"):
        rig.merge(row("n1", versions=foreign), row("n2", versions=foreign))
    assert list(rig.node.table.by_name) == [ME]


def test_rejected_entries_are_reported_up_to_the_limit_and_all_are_counted():
    rig = make_rig()
    rig.merge(*(row(f"n{number}", meta=bytes(513)) for number in range(MAX_REPORTED_ROWS + 1)))
    assert len(rig.emitted(MessageRejected)) == MAX_REPORTED_ROWS
    assert rig.node.rejected == MAX_REPORTED_ROWS + 1


@pytest.mark.parametrize("name", [ME, ""])
def test_a_tcp_ping_is_acked_without_a_payload(name):
    assert make_rig().node.answer_stream_ping(Ping(5, name)) == Ack(5, None)


@pytest.mark.parametrize("name", ["a", "z"])
def test_a_tcp_ping_for_another_name_is_not_acked(name):
    assert make_rig().node.answer_stream_ping(Ping(5, name)) is None


# --- gossip -----------------------------------------------------------------------------------------------


def test_an_idle_node_has_no_gossip_timer():
    rig = make_rig("n1")
    assert GOSSIP not in rig.node.deadlines


def test_a_node_without_peers_does_not_gossip():
    rig = Rig()
    assert len(rig.node.queue) == 1
    assert GOSSIP not in rig.node.deadlines


def test_gossip_keeps_the_phase_of_a_free_running_ticker():
    rig = make_rig("n1")
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    (first,) = gossip_times(rig, 1)
    rig.drain_queue()
    rig.advance(7.77)
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    (second,) = gossip_times(rig, 1)
    assert rig.now - 7.97 - first <= 0.2
    assert (second - first) / 0.2 == pytest.approx(round((second - first) / 0.2))


@pytest.mark.parametrize("late", [0.007, 0.19, 0.2, 0.75])
def test_a_driver_that_wakes_late_does_not_move_the_phase(late):
    rig = make_rig("n1")
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    phase = rig.node.deadlines.when(GOSSIP)
    for _ in range(50):
        rig.node.queue.enqueue(EVENT)
        rig.node.wake(rig.now)
        at = rig.node.deadlines.when(GOSSIP)
        assert at > rig.now - 1e-9
        assert (at - phase) / 0.2 == pytest.approx(round((at - phase) / 0.2))
        rig.now = at + late
        rig.fire()


@given(st.floats(0.001, 3.0), st.integers(0, 2**32), st.lists(st.floats(0.0, 5.0), max_size=12))
def test_two_gossip_ticks_are_never_closer_than_the_interval(interval, seed, pauses):
    rig = make_rig("n1", config=SwimConfig(gossip_interval=interval, retransmit_mult=1), seed=seed)
    times = []
    for pause in pauses:
        rig.now += pause
        rig.node.queue.enqueue(EVENT)
        rig.node.wake(rig.now)
        times += gossip_times(rig, 1)
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert all(gap >= interval * (1 - 1e-9) - 1e-9 for gap in gaps)


@pytest.mark.parametrize("interval", [0.2, 1.5])
def test_the_ticker_has_a_random_phase(interval):
    phases = []
    for seed in range(300):
        rig = Rig(SwimConfig(gossip_interval=interval), seed=seed, members=["n1"])
        rig.fire_until(GossipDue)
        phases.append(rig.now - 1000.0)
    assert 0.0 <= min(phases) < 0.1 * interval
    assert 0.9 * interval < max(phases) <= interval


def test_a_member_learned_by_push_pull_is_gossiped():
    rig = make_rig("n1")
    rig.merge(row("n2"))
    assert GOSSIP in rig.node.deadlines


def test_gossip_stops_when_everything_was_sent_often_enough():
    rig = make_rig("n1")
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    rig.advance(60.0)
    assert sum(packet.parts.count(EVENT) for packet in rig.packets()) == rig.node.retransmit_limit == 4
    assert GOSSIP not in rig.node.deadlines


@pytest.mark.parametrize(("others", "limit"), [(1, 4), (2, 5), (7, 7), (63, 13), (99, 14)])
def test_the_retransmit_limit_follows_the_cluster_size(others, limit):
    check_transmissions(others, limit, SwimConfig())


@pytest.mark.parametrize(("others", "limit"), [(8, 4), (9, 8), (98, 8), (99, 12)])
def test_the_retransmit_limit_can_use_the_memberlist_formula(others, limit):
    check_transmissions(others, limit, SwimConfig(memberlist_gossip=True))


def check_transmissions(others: int, limit: int, config: SwimConfig) -> None:
    rig = make_rig(*(f"n{number}" for number in range(1, others + 1)), config=config)
    assert rig.node.retransmit_limit == limit
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    rig.advance(30.0)
    assert sum(packet.parts.count(EVENT) for packet in rig.packets()) == limit


def test_a_new_node_starts_with_a_retransmit_limit():
    assert Rig().node.retransmit_limit == 3


def gossip_destinations(rig: Rig, broadcasts: int) -> list[Address]:
    """Send several broadcasts one after another. Return the packets' destinations in order."""
    for _ in range(broadcasts):
        rig.node.queue.enqueue(EVENT)
        rig.node.wake(rig.now)
        rig.advance(5.0)
    return [packet.to for packet in rig.packets()]


def test_every_member_gets_gossip_before_any_gets_it_again():
    rig = make_rig(*OTHERS, config=SwimConfig(retransmit_mult=1))
    rig.clear_records()
    addresses = gossip_destinations(rig, 10)
    limit = rig.node.retransmit_limit
    assert len(addresses) == 10 * limit
    for start in range(0, len(addresses), len(OTHERS)):
        assert len(set(addresses[start : start + len(OTHERS)])) == len(OTHERS)


def test_memberlist_gossip_option_picks_random_targets():
    rig = make_rig(*OTHERS, config=SwimConfig(retransmit_mult=1, memberlist_gossip=True))
    rig.clear_records()
    addresses = gossip_destinations(rig, 50)
    rounds = [addresses[start : start + 5] for start in range(0, len(addresses), 5)]
    assert len(addresses) == 50
    assert any(len(set(of_a_round)) < 5 for of_a_round in rounds)
    assert set(addresses) == {address_of(name) for name in OTHERS}


def test_a_tick_sends_to_as_many_different_members_as_configured():
    rig = make_rig(*OTHERS)
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    gossip_times(rig, 1)
    assert len({packet.to for packet in rig.packets()}) == len(rig.packets()) == 3


def test_a_tick_ends_when_the_queue_is_empty():
    rig = make_rig(*OTHERS, config=SwimConfig(retransmit_mult=1, memberlist_gossip=True))
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    gossip_times(rig, 1)
    assert len(rig.packets()) == 1


@pytest.mark.parametrize("reporter", ["n2", "n1"])
@pytest.mark.parametrize(("ago", "is_sent"), [(29.7, True), (30.1, False)])
def test_dead_and_left_members_receive_gossip_for_the_configured_time(ago, is_sent, reporter):
    rig = make_rig("n1")
    rig.declare_dead("n1", reporter)
    rig.drain_queue()
    rig.advance(ago)
    rig.node.queue.enqueue(EVENT)
    rig.node.wake(rig.now)
    rig.advance(0.2)
    assert bool(rig.packets()) is is_sent


def test_gossip_to_the_dead_of_zero_still_arms_the_timer_at_the_moment_of_death():
    rig = make_rig("n1", config=SwimConfig(gossip_to_the_dead=0.0))
    rig.declare_dead("n1")
    assert GOSSIP in rig.node.deadlines


def test_a_member_that_is_reported_as_left_receives_that_message():
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", "n1", incarnation=4)
    rig.advance(0.2)
    assert (Dead(4, "n1", "n1"), address_of("n1")) in rig.sent(Dead)


def test_suspects_are_gossiped_to():
    rig = make_rig("n1")
    rig.suspect("n1")
    gossip_times(rig, 1)
    assert [packet.to for packet in rig.packets()] == [address_of("n1")]


def test_a_finished_broadcast_is_reported_with_its_token():
    rig = make_rig("n1")
    rig.node.announce(b"new", rig.now, token=7)
    rig.advance(2.0)
    assert rig.layer.finished == [7]


def test_a_replaced_broadcast_is_reported_as_finished():
    rig = make_rig("n1")
    rig.node.announce(b"new", rig.now, token=7)
    rig.node.announce(b"newer", rig.now, token=8)
    assert rig.layer.finished == [7]


def test_the_queue_can_hold_a_message_about_every_member():
    assert SwimConfig().max_members < MAX_QUEUED_MESSAGES


# --- push/pull --------------------------------------------------------------------------------------------


def push_pulls(rig: Rig, count: int) -> list[tuple[float, str]]:
    """Return the time and the peer of each of the next `count` push/pulls."""
    found = []
    while len(found) < count:
        rig.clear_records()
        rig.fire_until(PushPullDue)
        found += [(rig.now, effect.node) for effect in rig.emitted(OpenPushPull)]
    return found


def test_anti_entropy_picks_a_random_alive_member_every_interval():
    rig = Rig(members=OTHERS)
    rig.stop_probing()
    rig.suspect("n1", ME)
    rig.declare_dead("n2")
    rig.declare_dead("n3", "n3")
    found = push_pulls(rig, 40)
    assert set(Counter(name for _, name in found)) == {"n4", "n5"}
    gaps = {round(later - earlier, 6) for (earlier, _), (later, _) in pairwise(found)}
    assert gaps == {30.0}


def test_a_periodic_push_pull_is_not_marked_as_a_join():
    rig = Rig(members=["n1"])
    rig.stop_probing()
    rig.fire_until(PushPullDue)
    assert rig.emitted(OpenPushPull) == [OpenPushPull(address_of("n1"), "n1", join=False)]


def test_a_node_without_peers_starts_no_push_pull():
    rig = Rig()
    rig.fire_until(PushPullDue)
    assert rig.emitted(OpenPushPull) == []


@pytest.mark.rounds
def test_the_first_push_pull_follows_a_random_delay_plus_one_interval():
    starts = []
    for seed in range(300):
        rig = Rig(seed=seed)
        rig.fire_until(PushPullDue)
        starts.append(rig.now - 1000.0)
    assert 30.0 <= min(starts) < 31.5
    assert 58.5 < max(starts) < 60.0


def test_the_first_push_pull_waits_the_interval_for_the_cluster_size_at_that_time():
    rig = Rig(members=[f"n{number}" for number in range(1, 33)])
    rig.stop_probing()
    ((first, _),) = push_pulls(rig, 1)
    assert 60.0 <= first - 1000.0 < 90.0


def test_push_pull_is_less_frequent_above_32_members():
    rig = Rig(members=[f"n{number}" for number in range(1, 33)])
    rig.stop_probing()
    (first, _), (second, _) = push_pulls(rig, 2)
    assert second - first == pytest.approx(60.0)


def test_push_pull_with_emits_the_effect_for_that_member():
    rig = make_rig("n1")
    rig.node.push_pull_with(rig.member("n1"), join=True)
    assert rig.emitted(OpenPushPull) == [OpenPushPull(address_of("n1"), "n1", join=True)]


# --- the whole node ---------------------------------------------------------------------------------------


def test_the_next_deadline_is_the_earliest_of_all_timers():
    rig = Rig(members=["n1"])
    assert rig.now <= rig.node.deadlines.next() <= rig.now + 0.2


def test_has_others_alive_is_false_once_the_only_peer_is_dead():
    rig = make_rig("n1")
    assert rig.node.table.has_others_alive()
    rig.declare_dead("n1")
    assert not rig.node.table.has_others_alive()


def test_leaving_broadcasts_the_leave_message_and_reports_when_it_is_sent():
    rig = make_rig("n1")
    rig.node.leave(rig.now, token=9)
    rig.advance(2.0)
    assert Counter(rig.sent(Dead)) == {(Dead(1, ME, ME), address_of("n1")): 4}
    assert rig.layer.finished == [9]


def test_a_node_that_left_still_acks_pings():
    rig = make_rig("n1")
    rig.node.leave(rig.now, token=0)
    rig.clear_records()
    rig.receive(Ping(5, ME))
    assert rig.sent(Ack) == [(Ack(5), UNKNOWN_PEER)]


def test_equal_seeds_and_inputs_make_equal_effects():
    def run(seed: int) -> list[object]:
        rig = Rig(seed=seed, members=OTHERS)
        rig.suspect("n1", "n2")
        rig.advance(20.0)
        return list(rig.effects)

    assert run(3) == run(3) != run(4)


MESSAGES = st.one_of(
    st.builds(alive, st.sampled_from([ME, *OTHERS]), st.integers(1, 5), port=st.sampled_from([7946, 1])),
    st.builds(Suspect, st.integers(1, 5), st.sampled_from([ME, *OTHERS]), st.sampled_from(OTHERS)),
    st.builds(Dead, st.integers(1, 5), st.sampled_from([ME, *OTHERS]), st.sampled_from(OTHERS)),
    st.builds(Ping, st.integers(0, 9)),
    st.builds(Ack, st.integers(0, 9)),
    st.just(UserMessage(b"up")),
)


@given(
    st.lists(st.tuples(st.lists(MESSAGES, max_size=3), st.floats(0.0, 3.0)), max_size=40), st.integers(0, 9)
)
def test_member_table_suspicions_and_timers_stay_consistent_for_any_input(steps, seed):
    rig = Rig(seed=seed)
    shuffled = Random(seed)
    for messages, pause in steps:
        source = address_of(shuffled.choice(OTHERS))
        rig.receive(*messages, source=source)
        rig.advance(pause)
        view, members = rig.node.view, rig.node.table.by_name
        suspects = {name for name, member in members.items() if member.state is MemberState.SUSPECT}
        assert set(view.suspicions) == suspects
        timers = rig.node.deadlines._at
        assert {timer.name for timer in timers if isinstance(timer, SuspicionEnds)} == suspects
        assert all(members[name].address == address for address, name in rig.node.table.name_at.items())
        assert len(rig.node.table) == len(members)
        assert rig.me is members[ME]
        assert rig.state(ME) is MemberState.ALIVE
        assert len(rig.node.queue) <= len(members) + 1


def test_nodes_share_one_object_for_the_same_alive_message():
    first, second = Rig(members=["n1"]), Rig(members=["n1"])
    assert first.member("n1").alive is second.member("n1").alive
    assert first.member("n1").alive.addr == host("n1")


def test_a_push_pull_reply_is_merged_like_a_request():
    rig = make_rig()
    rig.node.merge_remote_state(PushPull(True, (row("n1"),), b""), rig.now)
    assert rig.state("n1") is MemberState.ALIVE


def test_an_unknown_timer_raises_an_assertion_error():
    rig = Rig()
    with pytest.raises(AssertionError, match="nobody handles"):
        rig.node.handle_timeout(Timer(), rig.now)


def test_send_to_members_sends_one_packet_to_each_known_member():
    rig = Rig(members=("n1", "n2"))
    rig.clear_records()
    rig.node.send_to_members(["n2", "unknown"], b"\x08payload")
    assert [(packet.to, packet.parts) for packet in rig.packets()] == [(address_of("n2"), (b"\x08payload",))]


def test_send_user_sends_one_message_without_piggyback():
    rig = Rig(members=("n1", "n2"))
    rig.clear_records()
    rig.node.send_user(address_of("n1"), b"payload")
    assert [(packet.to, packet.parts) for packet in rig.packets()] == [(address_of("n1"), (b"\x08payload",))]
