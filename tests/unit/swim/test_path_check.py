"""Tests of path checks, which send three pings, report one result, and never change a member's state."""

import pytest

from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenStreamPing, PathsChecked, PingFromElsewhere
from gossip.swim.path_check import MAX_PATH_CHECKS
from gossip.wire.codec import decode
from gossip.wire.messages import Ack, MemberState, Ping
from tests.unit.swim.harness import UNKNOWN_PEER, Rig, address_of


def start_path_check(*, config: SwimConfig | None = None) -> tuple[Rig, Ping, Ping, Ping]:
    """Return a rig that is checking the paths to n1, and its small, full-size and TCP pings."""
    rig = Rig(config, members=("n1", "n2"))
    rig.stop_probing()
    rig.node.queue.discard("me")
    rig.clear_records()
    assert rig.node.check_paths("n1", rig.now)
    (small, _), (full, _) = rig.sent(Ping)
    (stream,) = rig.emitted(OpenStreamPing)
    return rig, small, full, decode(stream.ping)


def test_all_three_pings_are_sent_at_once():
    rig, *pings = start_path_check()
    assert {to for _, to in rig.sent(Ping)} == {address_of("n1")} == {rig.emitted(OpenStreamPing)[0].to}
    assert {ping.node for ping in pings} == {"n1"}
    assert len({ping.seq for ping in pings}) == 3


@pytest.mark.parametrize("overhead", [0, 29])
def test_the_large_ping_has_the_maximum_gossip_packet_size(overhead):
    rig, *_ = start_path_check(config=SwimConfig(packet_overhead=overhead))
    small, full = (packet.parts for packet in rig.packets())
    assert len(small) == len(full) == 1
    assert len(full[0]) == rig.config.packet_budget - overhead
    assert len(small[0]) < 100


def test_the_check_ends_as_soon_as_all_pings_are_acked():
    rig, small, full, stream = start_path_check()
    rig.ack(small)
    rig.ack(full)
    assert rig.emitted(PathsChecked) == []
    rig.node.stream_ping_answered(stream.seq)
    assert rig.emitted(PathsChecked) == [PathsChecked("n1", True, True, True)]
    rig.advance(10.0)
    assert len(rig.emitted(PathsChecked)) == 1


@pytest.mark.parametrize(
    ("answered", "outcome"),
    [((), (False, False, False)), ((0,), (True, False, False)), ((0, 1), (True, True, False))],
)
def test_pings_unanswered_within_a_probe_interval_are_reported(answered, outcome):
    rig, *pings = start_path_check()
    for index in answered:
        rig.ack(pings[index])
    rig.advance(rig.config.probe_interval - 0.01)
    assert rig.emitted(PathsChecked) == []
    rig.advance(0.02)
    assert rig.emitted(PathsChecked) == [PathsChecked("n1", *outcome)]


def test_a_failed_check_changes_neither_member_state_nor_health():
    rig, *_ = start_path_check()
    before = rig.node.health.score
    rig.advance(2.0)
    assert rig.state("n1") is MemberState.ALIVE
    assert rig.node.health.score == before
    assert rig.layer.events == []


def test_a_check_is_rejected_for_an_unknown_member_or_one_already_being_checked():
    rig, *_ = start_path_check()
    assert not rig.node.check_paths("n1", rig.now)
    assert not rig.node.check_paths("nobody", rig.now)
    rig.advance(2.0)
    assert rig.node.check_paths("n1", rig.now)


def test_concurrent_checks_are_limited():
    rig = Rig(members=[f"n{i}" for i in range(MAX_PATH_CHECKS + 1)])
    begun = [rig.node.check_paths(f"n{i}", rig.now) for i in range(MAX_PATH_CHECKS + 1)]
    assert begun == [True] * MAX_PATH_CHECKS + [False]


def test_a_ping_in_the_name_of_a_member_from_another_host_is_reported():
    rig = Rig(members=("n1",))
    rig.receive(Ping(7, "me", source_node="n1"), source=address_of("n1"))
    assert rig.emitted(PingFromElsewhere) == []
    rig.receive(Ping(8, "me", source_node="n1"), source=UNKNOWN_PEER)
    rig.receive(Ping(9, "me", source_node="nobody"), source=UNKNOWN_PEER)
    assert rig.emitted(PingFromElsewhere) == [PingFromElsewhere("n1", UNKNOWN_PEER)]


def test_an_ack_counts_for_the_member_that_was_pinged():
    rig, *_ = start_path_check()
    rig.clear_records()
    assert rig.node.check_paths("n2", rig.now)
    (small, _), _ = rig.sent(Ping)
    rig.receive(Ack(small.seq), source=address_of("n2"))
    rig.advance(2.0)
    assert set(rig.emitted(PathsChecked)) == {
        PathsChecked("n1", False, False, False),
        PathsChecked("n2", True, False, False),
    }


def test_a_tcp_ping_failure_without_a_probe_is_ignored():
    rig = Rig()
    rig.clear_records()
    rig.node.stream_ping_failed(7, "connection refused", rig.now)
    assert rig.emitted(PathsChecked) == []
    assert rig.node.health.score == 0


def test_late_acks_count_during_the_extra_wait():
    rig = Rig(SwimConfig(), members=("n1", "n2"))
    rig.stop_probing()
    rig.clear_records()
    rig.node.check_paths("n1", rig.now, extra_wait=4.0)
    (small, _), _ = rig.sent(Ping)
    rig.advance(4.5)
    rig.ack(small)
    rig.advance(1.0)
    assert rig.emitted(PathsChecked) == [PathsChecked("n1", small=True, full=False, stream=False)]
