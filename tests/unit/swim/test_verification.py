"""Tests of verification: members probe a suspect themselves, and declare it dead early if it is absent."""

import pytest

from gossip.swim.config import SwimConfig, suspicion_minimum
from gossip.swim.detector import MAX_CHECKS, PingLate, VerdictDue
from gossip.swim.effects import OpenStreamPing
from gossip.swim.verification import TOLERATED_LAG
from gossip.wire.messages import Ack, Dead, IndirectPing, MemberState, Nack, Ping
from tests.unit.swim.harness import ME, Rig, address_of, alive

OTHERS = tuple(f"n{number}" for number in range(1, 6))
GRACE = SwimConfig().restart_grace


def idle_rig(*, members: tuple[str, ...] = OTHERS, config: SwimConfig | None = None) -> Rig:
    """Return a rig with periodic probes disabled that has measured one round-trip time."""
    rig = Rig(config or SwimConfig.lan(), members=members)
    rig.stop_anti_entropy()
    ping, to = rig.begin_probe()
    rig.now += 0.001
    rig.ack(ping, source=to)
    rig.stop_probing()
    rig.drain_queue()
    rig.clear_records()
    return rig


def finish_check(rig: Rig, finds: str, late: float = 0.0) -> None:
    """Run the current check to its end, with the outcome `finds` and a timer lag of `late` seconds."""
    rig.fire_until(PingLate)
    rig.node.health.woke(late, rig.now)
    seq = rig.emitted(OpenStreamPing)[-1].seq
    if finds == "refusal":
        rig.node.stream_ping_failed(seq, "connection refused", rig.now, refused=True)
    elif finds == "slow agent":
        rig.node.stream_ping_accepted(seq)
    if finds != "refusal":
        for to in {to for message, to in rig.sent(IndirectPing) if message.seq == seq}:
            rig.receive(Nack(seq), source=to)
    rig.fire_until(VerdictDue)


def accuse(rig: Rig, *reporters: str) -> None:
    for reporter in reporters:
        rig.suspect("n1", reporter)


def time_of_death(rig: Rig) -> float:
    """Advance until this node declares n1 dead, and return the time."""
    start = rig.now
    while rig.state("n1") is not MemberState.DEAD:
        assert rig.now - start < 60
        rig.fire()
    return rig.now


@pytest.mark.parametrize(("score", "ends_early"), [(0, True), (1, False)])
def test_a_refused_connection_ends_a_check_early_only_with_good_local_health(score, ends_early):
    rig = idle_rig()
    rig.node.health.apply(score)
    assert rig.node.check_member("n1", rig.now)
    rig.fire_until(PingLate)
    (stream,) = rig.emitted(OpenStreamPing)
    full_deadline = rig.node.deadlines.when(VerdictDue(stream.seq))
    rig.node.stream_ping_failed(stream.seq, "connection refused", rig.now, refused=True)
    assert (rig.node.deadlines.when(VerdictDue(stream.seq)) < full_deadline) is ends_early


def test_a_new_suspicion_triggers_a_check_of_the_suspect():
    rig = idle_rig()
    accuse(rig, "n2")
    ((ping, to),) = rig.sent(Ping)
    assert (ping.node, to) == ("n1", address_of("n1"))
    rig.advance(0.001)
    rig.ack(ping)
    rig.fire_until(VerdictDue)
    accuse(rig, "n3")  # a confirmation does not trigger another check
    assert len(rig.sent(Ping)) == 1


def test_only_a_few_members_of_a_large_cluster_check_a_suspect():
    members = tuple(f"n{number}" for number in range(1, 100))
    rig = idle_rig(members=members)
    for name in members:
        rig.suspect(name, "accuser")
        for ping, to in rig.sent(Ping):
            rig.ack(ping, source=to)
    assert 1 <= len(rig.sent(Ping)) <= 12  # 5 % of the suspicions


@pytest.mark.parametrize("problem", ["health", "lag"])
def test_a_node_with_poor_local_health_or_lag_checks_no_suspect(problem):
    rig = idle_rig()
    if problem == "health":
        rig.node.health.apply(1)
    else:
        rig.node.health.woke(0.5, rig.now)
    accuse(rig, "n2")
    assert rig.sent(Ping) == []


def test_forged_suspicions_of_all_members_cause_a_limited_number_of_checks():
    members = tuple(f"n{number}" for number in range(1, 60))
    rig = idle_rig(members=members, config=SwimConfig(verifiers=100))
    for name in members:
        rig.suspect(name, "n99")
    assert len(rig.sent(Ping)) == MAX_CHECKS


@pytest.mark.parametrize(("finds", "accusers"), [("refusal", ["n2"]), ("silence", ["n2", "n3"])])
def test_a_suspect_found_absent_twice_is_declared_dead_if_enough_members_accused_it(finds, accusers):
    rig = idle_rig()
    start = rig.now
    accuse(rig, *accusers)
    finish_check(rig, finds)
    assert rig.state("n1") is MemberState.SUSPECT
    finish_check(rig, finds)
    assert rig.state("n1") is MemberState.DEAD
    assert GRACE < rig.now - start < GRACE + 1.0 < suspicion_minimum(4, 6, 1.0) + 1.0
    assert [message.reporter for message in rig.queued() if isinstance(message, Dead)] == [ME]


@pytest.mark.parametrize(("finds", "needed"), [("refusal", 1), ("silence", 2)])
def test_a_verified_suspect_is_not_declared_dead_until_enough_members_accuse_it(finds, needed):
    rig = idle_rig()
    assert rig.node.check_member("n1", rig.now)
    finish_check(rig, finds)
    finish_check(rig, finds)
    assert rig.state("n1") is MemberState.SUSPECT
    rig.clear_records()
    rig.advance(rig.config.probe_interval)
    assert rig.sent(Ping) == []
    accuse(rig, *OTHERS[1:needed])
    assert rig.state("n1") is MemberState.SUSPECT
    accuse(rig, *OTHERS[1 : needed + 1])
    assert rig.state("n1") is MemberState.DEAD


def test_the_second_check_uses_all_paths_at_once():
    rig = idle_rig()
    accuse(rig, "n2")
    finish_check(rig, "refusal")
    rig.clear_records()
    while not rig.sent(Ping):
        rig.fire()
    start = rig.now
    rig.fire_until(PingLate)
    assert rig.now == start
    assert len(rig.sent(IndirectPing)) == 3


def test_checks_within_the_restart_grace_period_count_as_one():
    rig = idle_rig()
    accuse(rig, "n2", "n3", "n4")
    finish_check(rig, "refusal")
    first = rig.now
    assert rig.node.check_member("n1", rig.now)
    finish_check(rig, "refusal")
    assert rig.now < first + GRACE
    assert rig.state("n1") is MemberState.SUSPECT


def test_a_suspect_that_has_refuted_is_not_checked_again():
    rig = idle_rig()
    accuse(rig, "n2")
    finish_check(rig, "refusal")
    rig.receive(alive("n1", 2))
    rig.clear_records()
    rig.advance(2 * GRACE)
    assert rig.sent(Ping) == []


def test_a_suspect_whose_host_accepts_tcp_gets_the_full_timeout():
    rig = idle_rig()
    start = rig.now
    accuse(rig, "n2", "n3", "n4")
    finish_check(rig, "slow agent")
    assert time_of_death(rig) == pytest.approx(start + suspicion_minimum(4, 6, 1.0))


def test_a_suspect_that_acks_the_second_check_is_not_declared_dead_early():
    rig = idle_rig()
    start = rig.now
    accuse(rig, "n2", "n3", "n4")
    finish_check(rig, "refusal")
    rig.clear_records()
    while not (pings := rig.sent(Ping)):
        rig.fire()
    assert rig.now >= start + GRACE
    rig.receive(Ack(pings[0][0].seq), source=address_of("n1"))
    assert time_of_death(rig) == pytest.approx(start + suspicion_minimum(4, 6, 1.0))


def test_without_verifiers_a_suspicion_behaves_as_in_memberlist():
    rig = idle_rig(config=SwimConfig())
    accuse(rig, "n2", "n3", "n4")
    assert rig.sent(Ping) == []
    start = rig.now
    assert rig.node.check_member("n1", rig.now)
    finish_check(rig, "refusal")
    assert rig.now == start + rig.config.probe_interval
    rig.advance(GRACE)
    assert len(rig.sent(Ping)) == 1
    assert time_of_death(rig) == pytest.approx(start + suspicion_minimum(4, 6, 1.0))


def test_a_lagging_node_distrusts_a_missing_response_but_trusts_a_refused_connection():
    members = tuple(f"n{number}" for number in range(1, 64))
    minimum = suspicion_minimum(4, 64, 1.0)
    deaths = []
    for finds, checks in (("silence", 1), ("refusal", 2)):
        rig = idle_rig(members=members, config=SwimConfig(verifiers=100))
        start = rig.now
        accuse(rig, "n2", "n3", "n4")
        for _ in range(checks):
            finish_check(rig, finds, late=2 * TOLERATED_LAG)
        deaths.append(time_of_death(rig) - start)
    assert deaths[0] == pytest.approx(minimum)
    assert deaths[1] < minimum - 1.0


@pytest.mark.parametrize("absences", [1, 2])
def test_verification_starts_over_once_the_suspect_was_present(absences):
    rig = idle_rig(members=tuple(f"n{number}" for number in range(1, 64)))  # for a long suspicion timeout
    for finds in ["refusal"] * absences + ["slow agent"]:
        rig.node.check_member("n1", rig.now)
        finish_check(rig, finds)
        rig.now += GRACE
    rig.clear_records()
    accuse(rig, "n2")
    rig.advance(GRACE)
    assert rig.sent(Ping) == []
    rig.node.check_member("n1", rig.now)
    finish_check(rig, "refusal")
    assert rig.state("n1") is MemberState.SUSPECT
    finish_check(rig, "refusal")
    assert rig.state("n1") is MemberState.DEAD


@pytest.mark.parametrize(
    ("known_lag", "new_lag", "counts"),
    [(0.0, 0.2, True), (0.0, 0.5, False), (0.6, 0.0, True), (0.3, 2.0, False)],
)
def test_silence_counts_as_absence_unless_an_unexpected_lag_may_explain_it(known_lag, new_lag, counts):
    rig = idle_rig()
    rig.node.health.woke(known_lag, rig.now)
    rig.node.check_member("n1", rig.now)
    finish_check(rig, "silence", late=new_lag)
    rig.clear_records()
    rig.advance(GRACE)
    assert bool(rig.sent(Ping)) is counts


@pytest.mark.parametrize(
    ("nacks", "accepts", "ends_early"), [(3, False, True), (2, False, False), (3, True, False)]
)
def test_nacks_end_a_check_early_only_if_no_response_is_still_expected(nacks, accepts, ends_early):
    rig = idle_rig()
    rig.node.check_member("n1", rig.now)
    rig.fire_until(PingLate)
    (stream,) = rig.emitted(OpenStreamPing)
    if accepts:
        rig.node.stream_ping_accepted(stream.seq)
    for _, relay in rig.sent(IndirectPing)[:nacks]:
        rig.receive(Nack(stream.seq), source=relay)
    rig.fire_until(VerdictDue)
    assert (rig.now < stream.deadline) is ends_early
    assert rig.node.view.suspicions["n1"].probe.deadline == rig.now


def test_a_late_refusal_does_not_extend_a_check():
    rig = idle_rig()
    rig.node.check_member("n1", rig.now)
    rig.fire_until(PingLate)
    (stream,) = rig.emitted(OpenStreamPing)
    rig.node.stream_ping_failed(stream.seq, "connection refused", stream.deadline - 0.001, refused=True)
    rig.fire_until(VerdictDue)
    assert rig.now == stream.deadline


def test_an_ack_ends_a_verification_at_once_even_if_the_host_refuses_tcp():
    rig = idle_rig()
    rig.node.check_member("n1", rig.now)
    finish_check(rig, "refusal")
    finish_check(rig, "refusal")
    rig.node.check_member("n1", rig.now)
    rig.fire_until(PingLate)
    seq = rig.emitted(OpenStreamPing)[-1].seq
    rig.node.stream_ping_failed(seq, "connection refused", rig.now, refused=True)
    rig.receive(Ack(seq))
    accuse(rig, "n2")
    assert rig.state("n1") is MemberState.SUSPECT


def test_a_second_check_that_cannot_start_is_tried_again():
    rig = idle_rig()
    start = rig.now
    rig.node.check_member("n1", rig.now)
    finish_check(rig, "refusal")
    rig.advance(start + GRACE - 0.01 - rig.now)
    rig.node.check_member("n1", rig.now)  # starts too early to count, and still runs when the second is due
    finish_check(rig, "refusal")
    finish_check(rig, "refusal")
    accuse(rig, "n2")
    assert rig.state("n1") is MemberState.DEAD
