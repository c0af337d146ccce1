"""Tests of the failure detector: direct, indirect and TCP pings, checks, and acting as a relay."""

from collections import Counter
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.config import SwimConfig
from gossip.swim.detector import MAX_CHECKS, FailureDetector, PingLate, ProbeDue, VerdictDue
from gossip.swim.effects import OpenStreamPing
from gossip.swim.gossip_timer import GossipDue
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import decode, encode
from gossip.wire.messages import (
    MAX_U32,
    Ack,
    IndirectPing,
    MemberState,
    Nack,
    Ping,
    Suspect,
)
from tests.unit.swim.harness import ME, PORT, UNKNOWN_PEER, Rig, address_of, alive, host

OTHERS = ("n1", "n2", "n3", "n4", "n5")
NACKS = bytes((1, 4, 2, 2, 5, 5))  # the first protocol version that supports nacks
STREAM_PINGS = bytes((1, 3, 2, 2, 5, 5))  # the first version that supports TCP pings
NEITHER = bytes((1, 2, 2, 2, 5, 5))


class FixedRandom(Random):
    """A random generator that always returns the same number."""

    def __init__(self, drawn: float) -> None:
        super().__init__(1)
        self.drawn = drawn

    def random(self) -> float:
        return self.drawn


def detector(rig: Rig) -> FailureDetector:
    return rig.node.detector


def make_rig(*members: str, config: SwimConfig | None = None, seed: int = 1) -> Rig:
    rig = Rig(config, members=members, seed=seed)
    rig.drain_queue()
    return rig


def name_at(address: Address) -> str:
    return next(name for name in OTHERS if address_of(name) == address)


# --- direct probes ----------------------------------------------------------------------------------------


def test_a_probe_pings_a_member_and_names_the_sender():
    rig = make_rig("n1")
    ping, to = rig.begin_probe()
    assert to == address_of("n1")
    assert ping == Ping(ping.seq, "n1", host(ME), PORT, ME)


def test_without_members_the_next_probe_attempt_is_one_interval_later():
    rig = make_rig()
    rig.fire_until(ProbeDue)
    start = rig.now
    assert rig.packets() == []
    rig.fire_until(ProbeDue)
    assert rig.now - start == pytest.approx(1.0)


@pytest.mark.parametrize("interval", [0.5, 5.0])
def test_first_probes_are_staggered_over_an_interval(interval):
    starts = []
    for seed in range(300):
        rig = Rig(SwimConfig(probe_interval=interval), seed=seed)
        rig.fire_until(ProbeDue)
        starts.append((rig.now - 1000.0) / interval)
    assert 0.0 <= min(starts) < 0.05
    assert 0.95 < max(starts) < 1.0


def test_after_a_success_the_next_probe_begins_exactly_one_interval_after_this_one():
    rig = make_rig("n1", "n2")
    ping, _ = rig.begin_probe()
    start = rig.now
    rig.advance(0.3)
    rig.ack(ping)
    rig.fire_until(ProbeDue)
    assert rig.now == start + 1.0


def test_after_a_failure_the_next_probe_begins_at_once():
    rig = make_rig("n1", "n2")
    rig.begin_probe()
    start = rig.now
    rig.fire_until(ProbeDue)
    assert rig.now == start + 1.0
    assert detector(rig).probes == 2
    assert detector(rig).failed_probes == 1


def test_poor_local_health_extends_the_probe_deadline():
    rig = make_rig("n1", "n2")
    rig.node.health.apply(2)
    rig.begin_probe()
    start = rig.now
    rig.fire_until(VerdictDue)
    assert rig.now == start + 3.0


def test_poor_local_health_does_not_extend_the_direct_ping_timeout():
    rig = make_rig("n1", "n2")
    rig.node.health.apply(2)
    rig.begin_probe()
    start = rig.now
    rig.fire_until(PingLate)
    assert rig.now == start + 0.5


def test_next_probe_starts_immediately_after_a_late_ack_in_an_extended_probe():
    rig = make_rig("n1", "n2")
    rig.node.health.apply(2)
    ping, _ = rig.begin_probe()
    start = rig.now
    rig.advance(1.7)
    rig.ack(ping)
    rig.fire_until(ProbeDue)
    assert rig.now == start + 1.7


def test_each_round_probes_every_member_once_in_a_new_order():
    rig = make_rig(*OTHERS)
    rounds = []
    for _ in range(6):
        names = []
        for _ in OTHERS:
            ping, _ = rig.begin_probe()
            names.append(ping.node)
            rig.ack(ping)
        rounds.append(names)
    assert all(sorted(names) == list(OTHERS) for names in rounds)
    assert len(set(map(tuple, rounds))) > 1


def test_an_ack_restores_health():
    rig = make_rig("n1")
    rig.node.health.apply(2)
    ping, _ = rig.begin_probe()
    rig.ack(ping)
    assert rig.node.health.score == 1


def test_an_ack_is_matched_by_sequence_number_only():
    rig = make_rig("n1")
    ping, _ = rig.begin_probe()
    rig.ack(ping, source=UNKNOWN_PEER)
    rig.advance(0.9)
    assert rig.state("n1") is MemberState.ALIVE
    assert rig.sent(IndirectPing) == []


@pytest.mark.parametrize("seq", [0, 2, 77])
def test_an_unexpected_ack_changes_nothing(seq):
    rig = make_rig("n1")
    rig.begin_probe()
    rig.receive(Ack(seq))
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.SUSPECT


def test_a_second_ack_changes_nothing():
    rig = make_rig("n1")
    rig.node.health.apply(5)
    ping, _ = rig.begin_probe()
    rig.ack(ping)
    rig.ack(ping)
    assert rig.node.health.score == 4


def test_delegate_receives_the_round_trip_time_and_the_ack_payload():
    rig = make_rig("n1")
    ping, _ = rig.begin_probe()
    rig.advance(0.25)
    rig.receive(Ack(ping.seq, b"there"))
    assert rig.layer.completed == [("n1", 0.25, b"there")]


@pytest.mark.parametrize(("after", "payload"), [(0.25, None), (0.25, b""), (0.5, b"there"), (0.75, b"there")])
def test_an_ack_that_is_late_or_has_no_payload_reports_no_round_trip_time(after, payload):
    rig = make_rig("n1")
    ping, _ = rig.begin_probe()
    rig.advance(after)
    rig.receive(Ack(ping.seq, payload))
    assert rig.layer.completed == []
    assert rig.state("n1") is MemberState.ALIVE


def test_a_member_that_does_not_ack_becomes_a_suspect():
    rig = make_rig("n1")
    rig.begin_probe()
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.SUSPECT
    assert rig.layer.events == [("suspected", "n1", ME)]
    assert rig.node.health.score == 1


def test_a_member_whose_incarnation_increased_during_the_probe_is_not_suspected():
    rig = make_rig("n1")
    rig.begin_probe()
    rig.receive(alive("n1", 2))
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.ALIVE


def test_a_member_that_left_during_the_probe_is_not_suspected():
    rig = make_rig("n1")
    rig.begin_probe()
    rig.declare_dead("n1", "n1")
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.LEFT


def test_the_ping_to_a_suspect_includes_the_suspect_message():
    rig = make_rig("n1")
    rig.suspect("n1", "n2", incarnation=4)
    rig.drain_queue()
    rig.node.queue.enqueue(b"\x08 not in this packet")
    ping, _ = rig.begin_probe()
    packet = rig.packets()[-1]
    assert [decode(part) for part in packet.parts] == [ping, Suspect(4, "n1", ME)]
    assert packet.crc


def test_without_the_buddy_system_a_suspect_gets_an_ordinary_ping():
    rig = make_rig("n1", config=SwimConfig(tell_suspects=False))
    rig.suspect("n1", "n2", incarnation=4)
    rig.drain_queue()
    ping, _ = rig.begin_probe()
    (packet,) = rig.packets()
    assert packet.parts == (encode(ping),)


def test_sequence_numbers_cannot_be_guessed():
    rig = make_rig("n1")
    seqs = []
    for _ in range(50):
        ping, _ = rig.begin_probe()
        rig.ack(ping)
        seqs.append(ping.seq)
    steps = {after - before for before, after in pairwise(seqs)}
    assert len(steps) == 49
    assert max(seqs) > 2**31 > min(seqs)


@given(st.floats(0, 1, exclude_max=True))
def test_sequence_numbers_are_nonzero_32_bit_values(drawn):
    rig = make_rig("n1")
    rig.node.detector._pings._rng = FixedRandom(drawn)
    assert 1 <= rig.node.detector._pings.new_seq() <= MAX_U32


def test_long_dead_members_are_reaped_at_the_end_of_a_round():
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", "n3")
    rig.stop_anti_entropy()
    end = rig.now + 30.0
    while rig.now <= end:
        assert "n1" in rig.node.table.by_name
        assert address_of("n1") in rig.node.table.name_at
        ping, _ = rig.begin_probe()
        rig.ack(ping)
    ping, _ = rig.begin_probe()
    assert "n1" not in rig.node.table.by_name
    assert address_of("n1") not in rig.node.table.name_at


# --- indirect probes --------------------------------------------------------------------------------------


def test_a_late_ack_triggers_indirect_pings_with_the_same_sequence_number():
    rig = make_rig(*OTHERS)
    ping, to = rig.begin_probe()
    rig.fire_until(PingLate)
    asked = rig.sent(IndirectPing)
    target = name_at(to)
    expected = IndirectPing(ping.seq, host(target), PORT, target, True, host(ME), PORT, ME)
    assert [message for message, _ in asked] == [expected] * 3
    relays = {name_at(address) for _, address in asked}
    assert len(relays) == 3
    assert target not in relays


def test_only_alive_members_are_used_as_relays():
    rig = make_rig("n1", "n2", "n3", "n4")
    _, to = rig.begin_probe()
    target = name_at(to)
    suspect, dead, left = (name for name in OTHERS[:4] if name != target)
    rig.suspect(suspect, ME)
    rig.declare_dead(dead, ME)
    rig.declare_dead(left, left)
    rig.fire_until(PingLate)
    assert rig.sent(IndirectPing) == []


def test_an_indirect_ack_prevents_a_suspicion():
    rig = make_rig(*OTHERS)
    ping, to = rig.begin_probe()
    rig.fire_until(PingLate)
    rig.ack(ping, source=UNKNOWN_PEER)
    rig.advance(0.4)
    assert rig.state(name_at(to)) is MemberState.ALIVE
    assert rig.node.health.score == 0


def test_missing_nacks_worsen_health_even_if_one_nack_is_duplicated():
    rig = make_rig(*OTHERS)
    ping, _ = rig.begin_probe()
    rig.fire_until(PingLate)
    for _ in range(3):
        rig.receive(Nack(ping.seq), source=address_of("n2"))
    rig.fire_until(VerdictDue)
    assert rig.node.health.score == 2


def test_disabling_local_health_disables_nacks_and_refutation_penalties():
    rig = make_rig(*OTHERS, config=SwimConfig(awareness_max=1))
    rig.begin_probe()
    rig.fire_until(PingLate)
    assert [message.nack for message, _ in rig.sent(IndirectPing)] == [False] * 3
    rig.fire_until(VerdictDue)
    rig.suspect(ME)  # causes a refutation
    assert rig.node.view.refutations == 1
    assert rig.node.health.score == 0


def test_nacks_from_all_relays_leave_our_health_unchanged():
    rig = make_rig(*OTHERS)
    ping, _ = rig.begin_probe()
    rig.fire_until(PingLate)
    for name in ("n2", "n3", "n4"):
        rig.receive(Nack(ping.seq), source=address_of(name))
    rig.fire_until(VerdictDue)
    assert rig.node.health.score == 0


def test_a_nack_without_a_probe_changes_nothing():
    rig = make_rig("n1")
    rig.receive(Nack(1))
    assert rig.node.rejected == 0
    assert rig.node.health.score == 0


@pytest.mark.parametrize(("versions", "asked"), [(NACKS, True), (STREAM_PINGS, False)])
def test_nack_requests_require_protocol_4(versions, asked):
    rig = make_rig("n1")
    rig.receive(alive("n2", versions=versions))
    rig.suspect("n2", "n1")  # so that the probe goes to n1
    while rig.begin_probe()[0].node != "n1":
        pass
    rig.receive(alive("n2", 2, versions=versions))
    rig.fire_until(PingLate)
    assert [message.nack for message, _ in rig.sent(IndirectPing)] == [asked]


# --- the TCP fallback ping --------------------------------------------------------------------------------


def test_a_late_ack_triggers_a_tcp_ping_that_lasts_until_the_probe_deadline():
    rig = make_rig("n1")
    rig.node.health.apply(1)
    ping, _ = rig.begin_probe()
    start = rig.now
    rig.suspect(ME)  # changes the health score, but not the probe's deadline
    rig.fire_until(PingLate)
    (stream,) = rig.emitted(OpenStreamPing)
    assert stream == OpenStreamPing(address_of("n1"), "n1", ping.seq, encode(ping), start + 2.0)
    rig.fire_until(VerdictDue)
    assert rig.now == stream.deadline


def test_a_tcp_ack_prevents_a_suspicion():
    rig = make_rig("n1")
    ping, _ = rig.begin_probe()
    rig.fire_until(PingLate)
    rig.node.stream_ping_answered(ping.seq)
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.ALIVE
    assert detector(rig).stream_only_probes == 1
    assert rig.node.health.score == 0


def test_a_tcp_ack_after_the_probe_has_ended_is_ignored():
    rig = make_rig()
    rig.node.stream_ping_accepted(1)
    rig.node.stream_ping_answered(1)
    assert rig.effects == []


@pytest.mark.parametrize(("versions", "pinged"), [(STREAM_PINGS, True), (NEITHER, False)])
def test_tcp_pings_require_protocol_3(versions, pinged):
    rig = make_rig()
    rig.receive(alive("n1", versions=versions))
    rig.begin_probe()
    rig.fire_until(PingLate)
    assert bool(rig.emitted(OpenStreamPing)) is pinged


def test_a_probe_timeout_beyond_the_interval_never_fires():
    rig = make_rig("n1", config=SwimConfig(probe_interval=0.3, probe_timeout=0.5))
    rig.begin_probe()
    rig.declare_dead("n1", ME)
    assert isinstance(rig.fire(), VerdictDue | GossipDue)
    rig.advance(2.0)
    assert rig.sent(IndirectPing) == []


# --- checks: additional probes ----------------------------------------------------------------------------


def start_check(*members: str, of: str = "n1", config: SwimConfig | None = None) -> tuple[Rig, Ping]:
    """Return a rig with periodic probes disabled that is checking the member `of`, and the ping."""
    rig = make_rig(*members, config=config)
    rig.stop_probing()
    rig.clear_records()
    assert rig.node.check_member(of, rig.now)
    ((ping, to),) = rig.sent(Ping)
    assert (ping.node, to) == (of, address_of(of))
    return rig, ping


def test_a_checked_member_that_acks_stays_alive():
    rig, ping = start_check(*OTHERS)
    rig.ack(ping, source=address_of("n1"))
    rig.advance(2.0)
    assert rig.state("n1") is MemberState.ALIVE
    assert rig.sent(IndirectPing) == []
    assert detector(rig).stream_only_probes == 0


def test_a_checked_member_that_acks_on_no_path_becomes_a_suspect():
    rig, ping = start_check(*OTHERS)
    rig.fire_until(PingLate)
    assert {message.seq for message, _ in rig.sent(IndirectPing)} == {ping.seq}
    assert [effect.seq for effect in rig.emitted(OpenStreamPing)] == [ping.seq]
    rig.fire_until(VerdictDue)
    assert rig.state("n1") is MemberState.SUSPECT


def test_a_tcp_ack_prevents_suspicion_of_a_checked_member():
    rig, ping = start_check(*OTHERS)
    rig.fire_until(PingLate)
    rig.node.stream_ping_answered(ping.seq)
    rig.advance(2.0)
    assert rig.state("n1") is MemberState.ALIVE
    assert detector(rig).stream_only_probes == 1


def test_nacks_count_towards_the_check_that_requested_them():
    rig, ping = start_check(*OTHERS)
    rig.fire_until(PingLate)
    for name in ("n2", "n3"):
        rig.receive(Nack(ping.seq), source=address_of(name))
    rig.fire_until(VerdictDue)
    assert rig.node.health.score == 1


def test_a_check_does_not_disturb_the_periodic_probe():
    rig = make_rig(*OTHERS)
    ping, to = rig.begin_probe()
    start = rig.now
    other = next(name for name in OTHERS if name != ping.node)
    assert rig.node.check_member(other, rig.now)
    check = rig.sent(Ping)[-1][0]
    assert (check.node, check.seq != ping.seq) == (other, True)
    rig.advance(0.1)
    rig.ack(check)
    rig.ack(ping, source=to)
    rig.fire_until(ProbeDue)
    assert rig.now == start + 1.0
    assert {rig.state(name) for name in OTHERS} == {MemberState.ALIVE}


def test_a_member_is_checked_at_most_once_per_probe_interval_even_if_it_acks():
    rig, ping = start_check("n1")
    rig.ack(ping)
    assert rig.node.check_member("n1", rig.now)
    assert len(rig.sent(Ping)) == 1
    rig.advance(1.0)
    assert rig.node.check_member("n1", rig.now)
    assert len(rig.sent(Ping)) == 2


def test_checks_within_a_probe_interval_are_bounded():
    names = [f"n{number}" for number in range(MAX_CHECKS + 1)]
    rig = make_rig(*names)
    rig.stop_probing()
    assert [rig.node.check_member(name, rig.now) for name in names] == [True] * MAX_CHECKS + [False]
    rig.advance(1.0)
    assert rig.node.check_member(names[-1], rig.now)


def test_unknown_members_dead_members_and_this_node_are_not_checked():
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", "n2")
    rig.clear_records()
    assert not any(rig.node.check_member(name, rig.now) for name in ("n1", "nobody", ME))
    assert rig.sent(Ping) == []


def test_a_ping_timeout_longer_than_the_interval_does_not_fire_after_the_check():
    rig, _ = start_check(*OTHERS, config=SwimConfig(probe_interval=0.3, probe_timeout=0.5))
    rig.advance(2.0)
    assert rig.sent(IndirectPing) == []


# --- answering --------------------------------------------------------------------------------------------


def test_the_ack_goes_to_the_source_address_named_in_the_ping():
    rig = make_rig()
    rig.receive(Ping(5, ME, pack_address("10.7.7.7"), 99, "stranger"))
    assert rig.sent(Ack) == [(Ack(5, None), Address("10.7.7.7", 99))]


@pytest.mark.parametrize("ping", [Ping(5), Ping(5, ME, source_port=9), Ping(5, ME, b"\x0a\7\7\7", 0)])
def test_the_ack_goes_to_the_packet_source_if_the_ping_names_none(ping):
    rig = make_rig()
    rig.receive(ping)
    assert rig.sent(Ack) == [(Ack(5, None), UNKNOWN_PEER)]


def test_only_acks_to_known_members_carry_the_delegate_payload():
    rig = make_rig("n1")
    rig.layer.payload = b"here"
    rig.receive(Ping(7, ME, host("n1"), PORT, "n1"))
    rig.receive(Ping(8, ME, host("n2"), PORT, "n2"))
    assert rig.sent(Ack) == [(Ack(7, b"here"), address_of("n1")), (Ack(8), address_of("n2"))]


@pytest.mark.parametrize("name", ["anybody else", "somebody else"])
def test_a_ping_for_another_name_is_ignored(name):
    rig = make_rig()
    rig.receive(Ping(5, name, host("n1"), PORT, "n1"))
    assert rig.effects == []
    assert rig.node.rejected == 0


# --- serving indirect probes ------------------------------------------------------------------------------

REQUEST = IndirectPing(77, host("n2"), PORT, "n2", True, host("n1"), PORT, "n1")


def relayed(rig: Rig, request: IndirectPing = REQUEST) -> int:
    """Deliver an indirect ping request. Return the sequence number of the relayed ping."""
    rig.receive(request)
    return rig.sent(Ping)[-1][0].seq


def test_a_relay_sends_the_ping_under_its_own_name():
    rig = make_rig()
    seq = relayed(rig)
    assert rig.sent(Ping) == [(Ping(seq, "n2", host(ME), PORT, ME), address_of("n2"))]


def test_a_relayed_ack_carries_the_original_sequence_number_and_no_payload():
    rig = make_rig()
    rig.receive(Ack(relayed(rig), b"coordinates"))
    assert rig.sent(Ack) == [(Ack(77, None), address_of("n1"))]


def test_a_relayed_ack_goes_to_the_packets_source_if_the_request_names_none():
    rig = make_rig()
    rig.receive(Ack(relayed(rig, IndirectPing(77, host("n2"), PORT, "n2"))))
    assert rig.sent(Ack) == [(Ack(77, None), UNKNOWN_PEER)]


def test_port_zero_in_a_request_means_our_own_port():
    rig = make_rig()
    rig.receive(IndirectPing(77, host("n2"), 0, "n2"))
    assert rig.sent(Ping)[0][1] == address_of("n2")


def test_a_relay_sends_a_nack_on_timeout_if_requested():
    rig = make_rig()
    seq = relayed(rig)
    rig.advance(0.49)
    assert rig.sent(Nack) == []
    rig.advance(0.01)
    assert rig.sent(Nack) == [(Nack(77), address_of("n1"))]
    rig.receive(Ack(seq))
    assert rig.sent(Ack) == []


def test_a_relay_sends_no_nack_unless_requested():
    rig = make_rig()
    rig.receive(IndirectPing(77, host("n2"), PORT, "n2", False, host("n1"), PORT, "n1"))
    rig.advance(0.5)
    assert rig.sent(Nack) == []
    assert len(detector(rig).relays) == 0


def test_after_a_relayed_ack_no_nack_follows():
    rig = make_rig()
    rig.receive(Ack(relayed(rig)))
    rig.advance(5.0)
    assert rig.sent(Nack) == []


def test_indirect_pings_are_relayed_only_up_to_the_limit():
    rig = make_rig(config=SwimConfig(max_relays=2))
    for _ in range(3):
        rig.receive(REQUEST)
    assert len(rig.sent(Ping)) == 2
    assert len(detector(rig).relays) == 2
    rig.advance(0.5)
    rig.receive(REQUEST)
    assert len(rig.sent(Ping)) == 3


def test_relaying_does_not_disturb_our_own_probe():
    rig = make_rig("n1", "n9")
    ping, _ = rig.begin_probe()
    rig.receive(REQUEST)
    ours = rig.sent(Ping)[-1][0]
    assert ours.seq != ping.seq
    rig.receive(Ack(ours.seq))
    rig.ack(ping)
    rig.advance(1.0)
    assert Counter(rig.state(name) for name in ("n1", "n9")) == {MemberState.ALIVE: 2}


def test_a_relay_pings_the_port_that_the_request_names():
    rig = Rig()
    rig.receive(IndirectPing(seq=1, target=host("n1"), port=9, node="n1", nack=False))
    assert [to.port for _, to in rig.sent(Ping)] == [9]


def test_a_probe_that_ends_early_does_not_raise_the_probe_rate():
    rig = Rig(SwimConfig.lan(), members=["n1", "n2"])
    ping, _ = rig.begin_probe()
    rig.now += 0.001
    rig.ack(ping)
    ping, _ = rig.begin_probe()
    started = rig.now
    rig.fire_until(PingLate)
    rig.node.stream_ping_failed(ping.seq, "connection refused", rig.now, refused=True)
    rig.fire_until(VerdictDue)
    assert rig.now < started + rig.config.probe_interval
    rig.begin_probe()
    assert rig.now == started + rig.config.probe_interval


def test_a_duplicated_ack_for_a_check_is_measured_once():
    rig = Rig(members=["n1"])
    rig.node.check_member("n1", rig.now)
    ((ping, _),) = rig.sent(Ping)
    rig.receive(Ack(ping.seq, b"coordinate"), Ack(ping.seq, b"coordinate"))
    assert len(rig.layer.completed) == 1
