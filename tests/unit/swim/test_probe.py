"""Tests of how one probe evaluates acks, nacks and the result of the TCP ping."""

from gossip.swim.detector import FailureDetector
from gossip.swim.evidence import ProbeRecord
from gossip.swim.member import Member
from gossip.swim.probe import ACCEPTED, MAX_REASON_LENGTH, Probe
from gossip.wire.messages import Ack, Nack
from tests.unit.swim.harness import UNKNOWN_PEER, Rig, address_of, alive


def member(name: str) -> Member:
    return Member(alive(name, 4), 0.0)


def add_relays(cycle: Probe, *names: str) -> None:
    """Record each named member as a relay that supports nacks."""
    for name in names:
        cycle.add_relay(member(name), can_nack=True)


def probe(seq: int = 7) -> Probe:
    return Probe(member("n1"), seq, 10.0, 11.0)


def detector_of(cycle: Probe) -> FailureDetector:
    """Return a detector whose periodic probe is `cycle`. The detector matches the sequence numbers."""
    detector = Rig().node.detector
    detector._probe = cycle
    return detector


def test_no_response_is_a_failure_that_raises_the_health_score_by_one():
    cycle = probe()
    assert not cycle.succeeded
    assert cycle.health_delta == 1


def test_an_ack_is_a_success_that_lowers_the_health_score_by_one():
    cycle = probe()
    cycle.receive_ack()
    assert cycle.succeeded
    assert cycle.health_delta == -1


def test_an_ack_for_another_probe_is_ignored():
    cycle = probe()
    assert detector_of(cycle).receive_ack(Ack(6), 10.0) is None
    assert not cycle.succeeded


def test_a_tcp_ack_makes_the_probe_succeed():
    cycle = probe()
    cycle.receive_stream_ack()
    assert cycle.succeeded
    assert cycle.health_delta == -1


def test_a_tcp_ack_for_another_probe_is_ignored():
    cycle = probe()
    detector_of(cycle).receive_stream_ack(6)
    assert not cycle.succeeded


def test_each_missing_nack_raises_the_health_score_by_one():
    cycle = probe()
    add_relays(cycle, "n2", "n3", "n4")
    cycle.receive_nack(address_of("n2"))
    assert cycle.health_delta == 2


def test_a_duplicated_nack_counts_once():
    cycle = probe()
    add_relays(cycle, "n2", "n3", "n4")
    for _ in range(3):
        cycle.receive_nack(address_of("n2"))
    assert cycle.health_delta == 2


def test_a_nack_from_another_address_of_a_relay_counts():
    cycle = probe()
    add_relays(cycle, "n2", "n3")
    cycle.receive_nack(UNKNOWN_PEER)
    assert cycle.health_delta == 1


def test_a_nack_of_an_earlier_or_later_probe_does_not_count():
    cycle = probe()
    add_relays(cycle, "n2", "n3", "n4")
    for seq in (6, 8):
        detector_of(cycle).receive_nack(Nack(seq), address_of("n2"), 10.0)
    assert cycle.health_delta == 3
    assert cycle.record().nacked == ()


def test_no_nack_is_expected_from_a_relay_without_nack_support():
    cycle = probe()
    cycle.add_relay(member("n2"), can_nack=False)
    cycle.receive_nack(address_of("n2"))
    assert cycle.health_delta == 1
    assert cycle.record().nacked == ()


def test_the_record_lists_the_relays_and_which_of_them_sent_a_nack():
    cycle = probe()
    add_relays(cycle, "n2", "n3", "n4")
    cycle.receive_nack(address_of("n3"))
    cycle.receive_nack(UNKNOWN_PEER)
    assert cycle.record() == ProbeRecord(10.0, ("n2", "n3", "n4"), ("n3", str(UNKNOWN_PEER)), 11.0)


def test_a_record_has_the_result_of_the_stream_ping():
    cycle = probe()
    detector_of(cycle).receive_stream_failure(8, "of another probe", 10.0, refused=True)
    detector_of(cycle).receive_stream_accepted(8)
    assert cycle.record().stream is None
    cycle.record_stream_ping()
    assert cycle.record().stream == ""
    cycle.receive_stream_failure("connection refused" + "!" * MAX_REASON_LENGTH, refused=True)
    assert cycle.record().stream.startswith("connection refused!")
    assert len(cycle.record().stream) == MAX_REASON_LENGTH


def test_target_is_absent_if_its_host_refuses_tcp_or_ignores_it_while_relays_respond():
    silent, refusing, slow, cut_off = probes = [probe() for _ in range(4)]
    for cycle in probes:
        add_relays(cycle, "n2")
        cycle.record_stream_ping()
        if cycle is not cut_off:
            cycle.receive_nack(address_of("n2"))
    refusing.receive_stream_failure("connection refused", refused=True)
    slow.receive_stream_accepted()
    assert [cycle.is_target_absent for cycle in (silent, refusing, slow, cut_off)] == [
        True,
        True,
        False,
        False,
    ]
    assert slow.record().stream == ACCEPTED


def test_a_refused_connection_does_not_raise_the_health_score_even_without_nacks():
    cycle = probe()
    add_relays(cycle, "n2")
    cycle.receive_stream_failure("connection refused", refused=True)
    assert cycle.health_delta == 0


def test_a_tcp_ping_that_could_not_be_sent_does_not_show_absence():
    cycle = probe()
    add_relays(cycle, "n2")
    cycle.receive_nack(address_of("n2"))
    assert not cycle.is_target_absent
    cycle.receive_stream_failure("too many streams are open", refused=False)
    assert not cycle.is_target_absent


def test_a_failure_with_all_nacks_does_not_change_the_health_score():
    cycle = probe()
    add_relays(cycle, "n2")
    cycle.receive_nack(address_of("n2"))
    assert cycle.health_delta == 0


def test_extra_nacks_do_not_lower_the_health_score():
    cycle = probe()
    add_relays(cycle, "n2")
    cycle.receive_nack(address_of("n2"))
    cycle.receive_nack(address_of("n3"))
    assert cycle.health_delta == 0


def test_a_nack_for_another_probe_is_ignored():
    cycle = probe()
    add_relays(cycle, "n2")
    detector_of(cycle).receive_nack(Nack(6), address_of("n2"), 10.0)
    assert cycle.health_delta == 1


def test_large_sequence_numbers_are_compared_by_value():
    number = 3_000_000_000
    cycle = probe(number)
    add_relays(cycle, "n2")
    detector_of(cycle).receive_nack(Nack(int(str(number))), address_of("n2"), 10.0)
    assert cycle.health_delta == 0
    detector_of(cycle).receive_stream_ack(int(str(number)))
    assert cycle.succeeded
    assert detector_of(probe(number)).receive_ack(Ack(int(str(number))), 10.0)


def test_a_probe_keeps_the_incarnation_from_its_start():
    cycle = probe()
    cycle.target.incarnation = 5
    assert cycle.incarnation == 4
