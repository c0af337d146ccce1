"""Tests of how alive, suspect and dead messages, and push/pull entries, change the member table."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.swim.config import SwimConfig
from gossip.swim.detector import VerdictDue
from gossip.swim.effects import MessageRejected, OpenPushPull
from gossip.swim.evidence import Channel, Evidence, ProbeRecord
from gossip.swim.incarnation import (
    LAST_INCARNATION,
    LATEST_START,
    MAX_FIRST_INCARNATION,
    MAX_INCARNATION_RISE,
    RISE_WINDOW,
)
from gossip.swim.member import Member
from gossip.swim.state import EVICTION_INTERVAL, MAX_FORMER_ADDRESSES, SuspicionEnds
from gossip.swim.suspicion import UNKNOWN_REPORTER
from gossip.wire.address import Address, pack_address, unpack_address
from gossip.wire.codec import encode
from gossip.wire.messages import (
    MAX_META_BYTES,
    MAX_NAME_BYTES,
    MAX_U32,
    PROTOCOL_VERSIONS,
    Ack,
    Alive,
    Dead,
    MemberState,
    Ping,
    Suspect,
)
from tests.unit.swim.harness import ME, PORT, UNKNOWN_PEER, Layer, Rig, address_of, alive, host, row

ALIVE, SUSPECT, DEAD, LEFT = MemberState
ELSEWHERE = pack_address("10.9.9.9")
SHORT, LONG = host("n1"), bytes(10) + b"\xff\xff" + host("n1")
MOVES = [{"addr": ELSEWHERE}, {"addr": pack_address("9.9.9.9")}, {"port": 1}, {"port": 65535}]
PROBE = ProbeRecord(1000.0, ("n2", "n3"), ("n3",))
OTHERS = ("n1", "n2", "n3", "n4", "n5")  # in the LAN profile, this gives k = 2 and a minimum timeout of 4 s


def make_rig(*members: str, config: SwimConfig | None = None) -> Rig:
    rig = Rig(config, members=members)
    rig.stop_probing()
    rig.drain_queue()
    return rig


def refutations(rig: Rig) -> list[int]:
    """Return the incarnations of the node's own alive messages in its broadcast queue."""
    return [m.incarnation for m in rig.queued() if isinstance(m, Alive) and m.node == ME]


# --- alive ------------------------------------------------------------------------------------------------


def test_an_unknown_member_is_admitted_alive_and_gossiped():
    rig = make_rig()
    rig.receive(alive("n1", 3, meta=b"x"))
    assert rig.state("n1") is ALIVE
    assert rig.member("n1").incarnation == 3
    assert rig.layer.events == [("joined", "n1")]
    assert rig.queued() == [alive("n1", 3, meta=b"x")]


def test_messages_are_gossiped_with_the_bytes_received():
    rig = make_rig()
    odd = encode(alive("n1")) + b"\xc0"  # bytes after the map are ignored, in Go as well
    rig.receive_bytes(odd)
    assert rig.node.queue.take(1400, 9) == [odd]


def test_a_16_byte_address_is_stored_unchanged():
    rig = make_rig()
    mapped = bytes(10) + b"\xff\xff" + host("n1")
    rig.receive(alive("n1", addr=mapped))
    assert rig.member("n1").alive.addr == mapped
    assert rig.member("n1").address == address_of("n1")


@pytest.mark.parametrize("forms", [(SHORT, LONG), (LONG, SHORT)], ids=["longer", "shorter"])
def test_the_4_and_16_byte_forms_of_an_address_are_the_same_address(forms):
    """Serf agents use either form, depending on their bind address."""
    rig = make_rig()
    rig.receive(alive("n1", addr=forms[0]))
    rig.receive(alive("n1", 2, addr=forms[1], meta=b"new"))
    rig.merge(row("n1", 3, addr=forms[0], meta=b"newer"))
    assert rig.member("n1").alive == alive("n1", 3, addr=forms[0], meta=b"newer")
    assert len(rig.node.reclaims) == 0


def test_our_own_address_in_the_other_form_is_treated_as_a_previous_run():
    rig = make_rig()
    rig.receive(alive(ME, 5, addr=bytes(10) + b"\xff\xff" + host(ME)))
    assert (rig.me.incarnation, len(rig.node.reclaims)) == (6, 0)


def test_a_known_alive_message_is_not_gossiped_again():
    rig = make_rig("n1")
    rig.receive(alive("n1"))
    assert rig.queued() == []
    assert rig.layer.events == []


def test_a_higher_incarnation_replaces_the_alive_message():
    rig = make_rig("n1")
    rig.receive(alive("n1", 2, meta=b"new"))
    assert rig.member("n1").alive.meta == b"new"
    assert rig.layer.events == [("updated", "n1")]
    assert rig.queued() == [alive("n1", 2, meta=b"new")]


def test_a_higher_incarnation_with_the_same_metadata_reports_no_update():
    rig = make_rig("n1")
    rig.receive(alive("n1", 2))
    assert rig.member("n1").incarnation == 2
    assert rig.layer.events == []


def test_an_older_alive_message_is_ignored():
    rig = make_rig("n1")
    rig.receive(alive("n1", 2), alive("n1", 1, meta=b"old"))
    assert rig.member("n1").alive == alive("n1", 2)


def test_alive_with_the_same_incarnation_does_not_clear_suspicion():
    rig = make_rig("n1")
    rig.suspect("n1")
    rig.receive(alive("n1", 1, meta=b"other"))
    assert rig.state("n1") is SUSPECT


def test_a_refutation_clears_the_suspicion_and_cancels_its_timer():
    rig = make_rig("n1")
    rig.suspect("n1")
    rig.clear_records()
    rig.receive(alive("n1", 2))
    assert rig.state("n1") is ALIVE
    assert rig.layer.events == [("refuted", "n1")]
    assert SuspicionEnds("n1") not in rig.node.deadlines


@pytest.mark.parametrize("reporter", ["n2", "n1"])
def test_a_dead_or_left_member_rejoins_with_a_higher_incarnation(reporter):
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", reporter)
    rig.clear_records()
    rig.receive(alive("n1", 1))
    assert rig.state("n1") is not ALIVE
    rig.receive(alive("n1", 2, meta=b"new"))
    assert rig.state("n1") is ALIVE
    assert rig.layer.events == [("joined", "n1")]


@pytest.mark.parametrize(
    "claim",
    [
        alive(""),
        alive("n1", 0),
        alive("n1", port=0),
        alive("n1", addr=b"\1\2\3\4\5"),
        alive("n1", versions=bytes((0, 5, 2, 2, 5, 5))),
        alive("n1", versions=bytes((0, 0, 2, 2, 5, 5))),
        alive("n1", versions=bytes((6, 5, 2, 2, 5, 5))),
        alive("n1", versions=b""),
    ],
    ids=["name", "incarnation", "port", "address", "minimum", "maximum", "range", "versions"],
)
def test_an_invalid_alive_message_is_ignored(claim):
    rig = make_rig()
    rig.receive(claim)
    assert list(rig.node.table.by_name) == [ME]
    assert rig.queued() == []


@pytest.mark.parametrize("numbers", [(2, 2, 2, 5, 5, 5), (1, 5, 3, 2, 5, 5)])
def test_any_version_range_compatible_with_all_members_is_admitted(numbers):
    rig = make_rig()
    rig.receive(alive("n1", versions=bytes(numbers)))
    assert rig.state("n1") is ALIVE


def test_an_alive_message_without_versions_does_not_erase_the_known_versions():
    rig = make_rig("n1")
    rig.receive(alive("n1", 2, versions=b""))
    assert rig.member("n1").row().versions == PROTOCOL_VERSIONS


INCOMPATIBLE = bytes((1, 1, 1, 2, 5, 5))


def test_a_member_with_incompatible_versions_is_not_admitted():
    rig = make_rig()
    rig.receive(alive("n1", versions=INCOMPATIBLE), alive("n2"))
    assert list(rig.node.table.by_name) == [ME, "n2"]
    assert "'n1' understands protocol versions [1, 1]" in rig.emitted(MessageRejected)[0].reason


def test_a_member_cannot_change_to_incompatible_versions():
    rig = make_rig("n1")
    rig.receive(alive("n1", 2, versions=INCOMPATIBLE))
    assert rig.member("n1").row() == row("n1")
    rig.receive(
        alive("n1", 2, versions=bytes((1, 5, 2, 2, 5, 4))), alive("n2", versions=bytes((1, 5, 2, 5, 5, 5)))
    )
    assert list(rig.node.table.by_name) == [ME, "n1"]
    assert rig.node.rejected == 2


def test_a_push_pull_is_merged_without_its_incompatible_entry():
    rig = make_rig()
    rig.merge(row("n1", versions=INCOMPATIBLE), row("n2"))
    assert list(rig.node.table.by_name) == [ME, "n2"]


def test_versions_of_reaped_members_are_not_counted():
    rig = make_rig()
    rig.receive(alive("n1", versions=bytes((1, 5, 2, 5, 5, 5))))
    rig.declare_dead("n1")
    rig.receive(alive("n2", versions=bytes((1, 5, 2, 2, 5, 4))))
    assert list(rig.node.table.by_name) == [ME, "n1"]
    rig.node.view.forget(rig.node.table.start_round(rig.now + 1))
    rig.receive(alive("n2", versions=bytes((1, 5, 2, 2, 5, 4))))
    assert list(rig.node.table.by_name) == [ME, "n2"]


@pytest.mark.parametrize("letter", ["n", "\N{LATIN SMALL LETTER E WITH ACUTE}", "\udcff"])
def test_names_are_accepted_up_to_the_length_limit(letter):
    rig = make_rig()
    size = len(letter.encode("utf-8", "surrogateescape"))
    name = letter * (MAX_NAME_BYTES // size)
    rig.receive(alive(name), alive(name + "n"))
    rig.merge(row(name + "n"))
    assert list(rig.node.table.by_name) == [ME, name]
    assert rig.node.rejected == 2
    assert "member name of 513 bytes: expected at most 512" in rig.emitted(MessageRejected)[0].reason


def test_metadata_is_accepted_up_to_the_length_limit():
    rig = make_rig()
    rig.receive(alive("n1", meta=bytes(MAX_META_BYTES)), alive("n2", meta=bytes(MAX_META_BYTES + 1)))
    assert list(rig.node.table.by_name) == [ME, "n1"]
    assert "'n2' with 513 bytes of metadata: expected at most 512" in rig.emitted(MessageRejected)[0].reason


def full_rig(*heard: str, silent: tuple[str, ...] = ()) -> Rig:
    """Return a rig with a full table. The `silent` members were added first and never sent a packet."""
    rig = Rig(SwimConfig(max_members=1 + len(heard) + len(silent)))
    rig.stop_probing()
    rig.receive(*map(alive, silent))
    rig.add_members(*heard)
    for name in heard:
        rig.receive(Ack(1), source=address_of(name))
    rig.drain_queue()
    rig.clear_records()
    return rig


def test_members_are_admitted_only_up_to_the_limit():
    rig = full_rig("n1", "n2")
    rig.receive(alive("n3"), alive("n4"))
    assert list(rig.node.table.by_name) == [ME, "n1", "n2"]
    assert rig.node.view.refused_members == rig.node.rejected == 2
    assert rig.emitted(MessageRejected)[1].reason == "no room for member 'n4': 3 members, 2 refused so far"


def test_a_full_table_is_searched_for_an_eviction_once_per_interval():
    """A search takes a millisecond in a large cluster, and one datagram can announce a hundred members."""
    rig = full_rig("n1", "n2")
    rig.receive(alive("n3"))
    rig.member("n1").is_heard = False
    rig.advance(EVICTION_INTERVAL / 2)
    rig.receive(alive("n4"))
    assert list(rig.node.table.by_name) == [ME, "n1", "n2"]
    rig.advance(EVICTION_INTERVAL)
    rig.receive(alive("n5"))
    assert list(rig.node.table.by_name) == [ME, "n2", "n5"]


def test_the_oldest_member_never_heard_from_is_evicted_for_a_new_member():
    rig = full_rig("n1", silent=("n2", "n3"))
    rig.suspect("n2")
    rig.clear_records()
    rig.receive(alive("n4"))
    assert list(rig.node.table.by_name) == [ME, "n3", "n1", "n4"]
    assert rig.layer.events == [("gone", "n2"), ("joined", "n4")]
    assert rig.queued() == [alive("n4")]
    assert address_of("n2") not in rig.node.table.name_at
    assert rig.node.view.suspicions == {}
    assert rig.node.view.evicted_members == 1
    assert rig.node.rejected == 0


def test_evictions_are_rate_limited():
    rig = full_rig(silent=("n1", "n2", "n3"))
    rig.now = 0.0  # so that the sums are exact
    rig.receive(alive("n4"), alive("n5"))
    rig.now = EVICTION_INTERVAL - 1e-9
    rig.receive(alive("n6"))
    assert list(rig.node.table.by_name) == [ME, "n2", "n3", "n4"]
    rig.now = EVICTION_INTERVAL
    rig.receive(alive("n6"))
    assert list(rig.node.table.by_name) == [ME, "n3", "n4", "n6"]


def test_a_member_that_acked_a_probe_is_not_evicted():
    rig = full_rig(silent=("n1", "n2"))
    rig.node.detector.start(rig.now)
    ping, to = rig.begin_probe()
    rig.ack(ping)  # the ack comes from another address of the member
    rig.receive(alive("n3"))
    assert ping.node in rig.node.table.by_name
    assert to in rig.node.table.name_at


@pytest.mark.parametrize(("ago", "stays"), [(30.0, True), (30.1, False)])
def test_a_long_dead_member_is_evicted_without_an_event(ago, stays):
    rig = full_rig("n1", "n2")
    rig.declare_dead("n2")
    rig.drain_queue()
    rig.clear_records()
    rig.now += ago
    rig.receive(alive("n3"))
    assert ("n2" in rig.node.table.by_name) is stays
    assert rig.layer.events == ([] if stays else [("joined", "n3")])


def test_the_target_of_a_running_probe_can_be_evicted():
    rig = full_rig(silent=("n1",))
    rig.node.detector.start(rig.now)
    rig.begin_probe()
    rig.receive(alive("n2"))
    rig.fire_until(VerdictDue)
    assert list(rig.node.table.by_name) == [ME, "n2"]
    assert rig.state("n2") is ALIVE


# --- addresses --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("moved", MOVES)
@pytest.mark.parametrize("prepare", [lambda _: None, lambda r: r.suspect("n1")])
def test_an_alive_message_with_a_new_address_triggers_pings_and_is_not_applied(moved, prepare):
    rig = make_rig("n1")
    prepare(rig)
    rig.clear_records()
    rig.receive(alive("n1", 9, **moved))
    theirs = alive("n1", **moved)
    address = unpack_address(theirs.addr, theirs.port)
    assert [to for ping, to in rig.sent(Ping) if ping.node == "n1"] == [address_of("n1"), address]
    assert rig.member("n1").incarnation == 1


def move(rig: Rig, claim: Alive) -> None:
    """Deliver a claim at a new address for a dead or left member, and ack the ping to that address."""
    rig.receive(claim)
    to = unpack_address(claim.addr, claim.port)
    (ping,) = (ping for ping, address in rig.sent(Ping) if address == to)
    rig.ack(ping)
    rig.advance(1.0)


def test_a_member_that_left_may_come_back_at_another_address_with_any_incarnation():
    rig = make_rig("n1")
    rig.receive(Dead(7, "n1", "n1"))
    rig.clear_records()
    move(rig, alive("n1", 1, addr=ELSEWHERE))
    assert rig.state("n1") is ALIVE
    assert rig.member("n1").incarnation == 1
    assert rig.member("n1").address == Address("10.9.9.9", PORT)
    assert rig.layer.events == [("joined", "n1")]


def test_the_address_index_follows_a_member_that_moves():
    rig = make_rig("n1")
    rig.declare_dead("n1", "n1")
    move(rig, alive("n1", addr=ELSEWHERE))
    assert rig.node.table.name_at == {Address("10.9.9.9", PORT): "n1"}


def test_a_reused_address_stays_indexed_for_its_new_member():
    rig = make_rig("n1")
    rig.receive(alive("n2", addr=host("n1")))  # containers reuse addresses
    rig.declare_dead("n1", "n1")
    move(rig, alive("n1", addr=ELSEWHERE))
    assert rig.node.table.name_at[address_of("n1")] == "n2"


# --- suspect ----------------------------------------------------------------------------------------------


def test_a_suspicion_is_recorded_gossiped_and_reported_to_the_delegate():
    rig = make_rig("n1")
    rig.suspect("n1", "n2", incarnation=4)
    assert rig.state("n1") is SUSPECT
    assert rig.member("n1").incarnation == 4
    assert rig.queued() == [Suspect(4, "n1", "n2")]
    assert rig.layer.events == [("suspected", "n1", "n2")]


def test_an_unknown_member_cannot_be_suspected():
    rig = make_rig()
    rig.suspect("n1")
    assert rig.queued() == []


def test_a_suspicion_of_an_older_incarnation_is_stale():
    rig = make_rig()
    rig.receive(alive("n1", 5))
    rig.suspect("n1", incarnation=4)
    assert rig.state("n1") is ALIVE


def test_a_suspicion_of_an_older_incarnation_does_not_confirm_the_current_suspicion():
    rig = make_rig(*OTHERS)
    rig.receive(alive("n1", 5))
    rig.suspect("n1", "n2", incarnation=5)
    deadline = rig.node.deadlines.when(SuspicionEnds("n1"))
    rig.suspect("n1", "n3", incarnation=4)
    assert rig.node.deadlines.when(SuspicionEnds("n1")) == deadline
    assert Suspect(5, "n1", "n2") in rig.queued()
    rig.suspect("n1", "n3", incarnation=5)
    assert rig.node.deadlines.when(SuspicionEnds("n1")) < deadline


@pytest.mark.parametrize("reporter", ["n2", "n1"])
def test_dead_and_left_members_cannot_be_suspected(reporter):
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1", reporter)
    state = rig.state("n1")
    rig.suspect("n1", incarnation=9)
    assert rig.state("n1") is state


def test_an_unconfirmed_suspicion_times_out_at_six_times_the_minimum():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.advance(24.0 - 1e-6)
    assert rig.state("n1") is SUSPECT
    rig.advance(1e-6)
    assert rig.state("n1") is DEAD
    assert ("gone", "n1") in rig.layer.events


def test_two_confirmations_reduce_the_timeout_to_the_minimum():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.suspect("n1", "n3")
    rig.suspect("n1", "n4")
    rig.advance(4.0 - 1e-6)
    assert rig.state("n1") is SUSPECT
    rig.advance(1e-6)
    assert rig.state("n1") is DEAD


def test_a_late_confirmation_counts_from_the_start_of_the_suspicion():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.advance(10.0)
    rig.suspect("n1", "n3")
    assert rig.state("n1") is SUSPECT
    rig.suspect("n1", "n4")
    rig.advance(0.0)
    assert rig.state("n1") is DEAD


def test_every_new_confirmation_is_gossiped_and_a_repeated_one_is_not():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.suspect("n1", "n3")
    assert rig.queued() == [Suspect(1, "n1", "n3")]
    rig.drain_queue()
    rig.suspect("n1", "n3")
    rig.suspect("n1", "n2")
    assert rig.queued() == []


def test_in_a_small_cluster_without_confirmers_a_suspicion_lasts_the_minimum():
    rig = make_rig("n1", "n2")  # three members: k would be 2, but only one other member could confirm
    rig.suspect("n1", "n2")
    assert rig.node.view.suspicions["n1"].k == 0
    rig.advance(4.0)
    assert rig.state("n1") is DEAD


def test_dead_members_do_not_count_as_possible_confirmers():
    rig = make_rig("n1", "n2", "n3", "n4")
    for name in ("n2", "n3", "n4"):
        rig.declare_dead(name)
    rig.suspect("n1", "me")
    rig.advance(4.0)
    assert rig.state("n1") is DEAD


@pytest.mark.parametrize(("others", "k"), [(4, 0), (5, 4)])
def test_four_confirmations_need_six_members(others, k):
    names = [f"n{number}" for number in range(1, others + 1)]
    rig = make_rig(*names, config=SwimConfig(suspicion_mult=6))
    rig.suspect("n1", "n2")
    assert rig.node.view.suspicions["n1"].k == k


def test_confirmations_count_in_clusters_of_four_or_more_members():
    rig = make_rig("n1", "n2", "n3")
    rig.suspect("n1", "n2")
    assert rig.node.view.suspicions["n1"].k == 2


def test_a_suspicion_with_a_zero_timeout_ends_immediately():
    rig = make_rig(*OTHERS, config=SwimConfig(suspicion_mult=0))
    rig.suspect("n1", "n2")
    rig.advance(1e-6)
    assert rig.state("n1") is DEAD


def test_with_a_fixed_timeout_confirmations_are_neither_counted_nor_gossiped():
    rig = make_rig(*OTHERS, config=SwimConfig(suspicion_max_mult=1))
    rig.suspect("n1", "n2")
    rig.drain_queue()
    rig.suspect("n1", "n3")
    assert rig.queued() == []
    assert rig.node.view.suspicions["n1"].confirmers == []
    rig.advance(4.0 - 1e-6)
    assert rig.state("n1") is SUSPECT
    rig.advance(1e-6)
    assert rig.state("n1") is DEAD


@pytest.mark.parametrize("k", [0, 1, 3])
def test_the_number_of_confirmations_is_configurable(k):
    rig = make_rig(*OTHERS, config=SwimConfig(confirmations=k))
    for reporter in ("n2", "n3", "n4", "n5")[: k + 1]:
        assert rig.state("n1") is not DEAD
        rig.suspect("n1", reporter)
    assert rig.node.view.suspicions["n1"].deadline == rig.now + 4.0
    assert len(rig.node.view.suspicions["n1"].confirmers) == k


def test_our_own_failed_probe_confirms_a_suspicion():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.node.view.accuse("n1", 1, rig.now, PROBE)
    assert rig.node.view.suspicions["n1"].confirmers == [ME]


def test_an_expired_suspicion_is_broadcast_as_a_dead_message_from_this_node():
    rig = make_rig("n1", "n2")
    rig.suspect("n1", "n2", incarnation=3)
    rig.now += 4.0
    rig.node.view.suspicion_expired("n1", rig.now)
    assert rig.queued() == [Dead(3, "n1", ME)]


# --- dead -------------------------------------------------------------------------------------------------


def test_a_death_is_recorded_gossiped_and_reported_to_the_delegate():
    rig = make_rig("n1")
    rig.declare_dead("n1", "n2", incarnation=4)
    assert rig.state("n1") is DEAD
    assert rig.member("n1").incarnation == 4
    assert rig.queued() == [Dead(4, "n1", "n2")]
    assert rig.layer.events == [("gone", "n1")]


class EvidenceRecorder(Layer):
    """A delegate that records the evidence for each dead or left member."""

    def __init__(self) -> None:
        super().__init__()
        self.evidence: list[Evidence] = []

    def member_gone(self, member: Member, evidence: Evidence, now: float) -> None:
        self.evidence.append(evidence)


def recording_rig() -> tuple[Rig, list[Evidence]]:
    """Return a rig with the members `OTHERS`, and the list in which its delegate records evidence."""
    recorder = EvidenceRecorder()
    rig = Rig(members=OTHERS, layer=recorder)
    rig.stop_probing()
    return rig, recorder.evidence


@pytest.mark.parametrize("reporter", ["n1", "n2"])
def test_evidence_for_a_death_without_a_suspicion_has_only_a_reporter(reporter):
    rig, evidence = recording_rig()
    rig.declare_dead("n1", reporter)
    assert evidence == [Evidence(reporter, incarnation=1)]


def test_evidence_lists_the_accuser_and_the_confirmers():
    rig, evidence = recording_rig()
    since = rig.now
    for reporter in ("n2", "n3", "n4"):
        rig.suspect("n1", reporter)
    rig.advance(4.0)
    (found,) = evidence
    assert (found.reporter, found.accuser, found.witnesses) == (ME, "n2", ("n3", "n4"))
    assert (found.suspected_at, found.deadline) == (since, since + 4.0)
    assert (found.minimum, found.confirmations) == (4.0, 2)


def test_our_own_failed_probe_is_evidence():
    rig, evidence = recording_rig()
    since = rig.now
    rig.suspect("n1", "n2")
    rig.node.view.accuse("n1", 1, rig.now, PROBE)
    rig.declare_dead("n1", "n5")
    (found,) = evidence
    assert (found.reporter, found.accuser, found.witnesses) == ("n5", "n2", (ME,))
    assert (found.suspected_at, found.probe) == (since, PROBE)


def test_a_failed_probe_of_a_dead_member_is_ignored():
    rig, evidence = recording_rig()
    rig.declare_dead("n1")
    rig.node.view.accuse("n1", 1, rig.now, PROBE)
    assert len(evidence) == 1
    assert "n1" not in rig.node.view.suspicions


def test_a_member_that_declares_itself_dead_has_left():
    rig = make_rig("n1")
    rig.declare_dead("n1", "n1")
    assert rig.state("n1") is LEFT


def test_an_unknown_member_cannot_die():
    rig = make_rig()
    rig.declare_dead("n1")
    assert rig.queued() == []


def test_a_death_at_an_older_incarnation_is_stale():
    rig = make_rig()
    rig.receive(alive("n1", 5))
    rig.declare_dead("n1", incarnation=4)
    assert rig.state("n1") is ALIVE


def test_a_second_dead_message_is_ignored():
    rig = make_rig("n1")
    rig.declare_dead("n1")
    rig.declare_dead("n1", "n2", incarnation=9)
    assert rig.state("n1") is DEAD
    assert rig.layer.events == [("gone", "n1")]


def test_a_leave_message_overrides_the_dead_state():
    rig = make_rig("n1")
    rig.declare_dead("n1")
    rig.declare_dead("n1", "n1")
    assert rig.state("n1") is LEFT
    assert rig.layer.events == [("gone", "n1"), ("gone", "n1")]
    assert rig.queued() == [Dead(1, "n1", "n1")]


def test_a_second_leave_message_is_ignored():
    rig = make_rig("n1")
    rig.declare_dead("n1", "n1")
    rig.drain_queue()
    rig.declare_dead("n1", "n1", incarnation=9)
    assert rig.queued() == []


def test_a_finished_broadcast_without_a_token_is_not_reported():
    rig = make_rig("n1", "n2")
    rig.declare_dead("n1")
    rig.advance(10.0)
    assert rig.queued() == []
    assert rig.layer.finished == []


def test_a_death_ends_the_suspicion():
    rig = make_rig("n1")
    rig.suspect("n1")
    rig.declare_dead("n1")
    assert rig.node.view.suspicions == {}
    assert SuspicionEnds("n1") not in rig.node.deadlines


# --- messages about this node -----------------------------------------------------------------------------


def test_the_node_announces_itself_from_the_start():
    assert Rig().queued() == [alive(ME)]


@pytest.mark.parametrize("accusation", [Suspect, Dead])
def test_a_refutation_uses_an_incarnation_above_the_accusation(accusation):
    rig = make_rig("n1")
    rig.receive(accusation(30, ME, "n1"))
    assert refutations(rig) == [31]
    assert rig.state(ME) is ALIVE


def test_an_accusation_at_the_current_incarnation_is_refuted_with_the_next_one():
    rig = make_rig("n1")
    rig.suspect(ME)
    assert refutations(rig) == [2]


def test_a_stale_accusation_needs_no_refutation():
    rig = make_rig("n1")
    rig.suspect(ME, incarnation=5)
    rig.drain_queue()
    rig.suspect(ME, incarnation=5)
    assert rig.queued() == []


def test_a_refutation_raises_the_health_score_by_one():
    rig = make_rig("n1")
    rig.suspect(ME)
    assert rig.node.health.score == 1
    assert rig.node.view.refutations == 1


def test_a_refutation_is_keyed_by_address_and_replaces_only_refutations():
    rig = make_rig("n1")
    rig.node.announce(b"new", rig.now, token=0)
    rig.suspect(ME, incarnation=2)
    assert sorted(refutations(rig)) == [2, 3]
    rig.suspect(ME, incarnation=3)
    assert sorted(refutations(rig)) == [2, 4]


def test_a_member_named_like_our_address_does_not_replace_a_refutation():
    rig = make_rig("n1")
    rig.suspect(ME)
    rig.receive(alive(str(address_of(ME)), addr=ELSEWHERE))
    assert refutations(rig) == [2]


@pytest.mark.parametrize(
    "claim", [alive(ME, 1, meta=b"old run"), alive(ME, 7, meta=b"old run"), alive(ME, 7)]
)
def test_an_alive_message_about_us_that_we_did_not_send_is_refuted(claim):
    rig = make_rig("n1")
    rig.receive(claim)
    assert refutations(rig) == [claim.incarnation + 1]
    assert rig.me.alive.meta == b""


def test_an_alive_message_about_us_that_we_did_not_send_is_refuted_at_high_incarnations():
    rig = make_rig("n1")
    rig.suspect(ME, incarnation=60_000)
    rig.drain_queue()
    rig.receive(alive(ME, 60_001, meta=b"old run"))
    assert refutations(rig) == [60_002]


@pytest.mark.parametrize("claim", [alive(ME), alive(ME, 0, meta=b"old run")])
def test_our_own_and_older_alive_messages_need_no_refutation(claim):
    rig = make_rig("n1")
    rig.receive(claim)
    assert rig.queued() == []


@pytest.mark.parametrize("incarnation", [0, 1, 9])
def test_a_claimant_to_our_name_is_pinged_at_any_incarnation(incarnation):
    rig = make_rig("n1")
    rig.node.announce(b"new", rig.now, token=0)
    rig.drain_queue()
    rig.receive(Alive(incarnation, ME, ELSEWHERE, PORT, b"", PROTOCOL_VERSIONS))
    asked = [to for ping, to in rig.sent(Ping) if ping.node == ME]
    assert asked == ([Address("10.9.9.9", PORT)] if incarnation else [])
    assert rig.queued() == []


@pytest.mark.parametrize("moved", MOVES)
def test_a_claim_to_our_name_at_another_address_or_port_is_pinged(moved):
    rig = make_rig("n1")
    rig.receive(alive(ME, 3, **moved))
    assert [ping.node for ping, _ in rig.sent(Ping)] == [ME]
    assert rig.me.incarnation == 1


MESSAGE_FACTORIES = [Suspect, Dead, lambda incarnation, name, _: alive(name, incarnation, meta=b"forged")]


@pytest.mark.parametrize("name", [ME, "n1"])
@pytest.mark.parametrize("claim", MESSAGE_FACTORIES)
def test_a_message_far_above_the_known_incarnation_is_rejected(claim, name):
    rig = make_rig("n1", "n2")
    rig.receive(claim(MAX_U32, name, "n2"), claim(2 + MAX_INCARNATION_RISE, name, "n2"))
    assert rig.member(name).incarnation == 1
    assert rig.state(name) is ALIVE
    assert rig.queued() == []
    assert [effect.source for effect in rig.emitted(MessageRejected)] == [str(UNKNOWN_PEER)] * 2
    assert rig.node.rejected == 2


@pytest.mark.parametrize("claim", MESSAGE_FACTORIES)
def test_a_message_about_us_at_the_incarnation_limit_is_refuted(claim):
    rig = make_rig("n1")
    rig.receive(claim(MAX_INCARNATION_RISE, ME, "n1"))
    assert refutations(rig) == [MAX_INCARNATION_RISE + 1]


@pytest.mark.parametrize("claim", MESSAGE_FACTORIES)
def test_a_message_about_us_at_the_highest_accepted_incarnation_is_refuted_in_two_steps(claim):
    highest = 1 + MAX_INCARNATION_RISE
    rig = make_rig("n1")
    rig.receive(claim(highest, ME, "n1"))
    assert refutations(rig) == [highest + 1, highest]
    sent = [m for m in rig.queued() if isinstance(m, Alive) and m.node == ME]
    assert {(m.addr, m.port, m.meta) for m in sent} == {(host(ME), PORT, b"")}


@pytest.mark.parametrize("claim", MESSAGE_FACTORIES)
def test_a_refutation_just_above_the_incarnation_limit_is_accepted(claim):
    rig = make_rig("n1", "n2")
    rig.receive(claim(MAX_INCARNATION_RISE, "n1", "n2"), alive("n1", MAX_INCARNATION_RISE + 1))
    assert rig.member("n1").row() == row("n1", MAX_INCARNATION_RISE + 1)


@pytest.mark.parametrize("name", [ME, "n1"])
@pytest.mark.parametrize("claim", MESSAGE_FACTORIES)
def test_the_incarnation_limit_does_not_depend_on_our_clock(claim, name):
    rig = make_rig("n1", "n2", config=SwimConfig(tolerate_clocks=True))
    rig.receive(claim(LATEST_START + MAX_INCARNATION_RISE + 1, name, "n2"))
    assert rig.member(name).incarnation == 1
    rig.receive(claim(LATEST_START, name, "n2"))
    assert rig.member(name).incarnation >= LATEST_START


def test_a_confirmation_far_above_the_known_incarnation_is_not_gossiped():
    rig = make_rig(*OTHERS)
    rig.suspect("n1", "n2")
    rig.drain_queue()
    rig.suspect("n1", "n3", incarnation=MAX_U32)
    assert rig.queued() == []
    assert rig.node.view.suspicions["n1"].confirmers == []


def test_a_new_member_is_admitted_only_up_to_the_first_incarnation_limit():
    rig = make_rig()
    rig.receive(alive("n1", MAX_FIRST_INCARNATION), alive("n2", MAX_FIRST_INCARNATION + 1))
    assert list(rig.node.table.by_name) == [ME, "n1"]
    assert rig.node.rejected == 1


def test_a_joining_node_refutes_its_previous_run_at_any_valid_incarnation():
    rig = make_rig()
    rig.merge(row("n1"), row(ME, MAX_FIRST_INCARNATION, SUSPECT), joining=True)
    assert refutations(rig) == [MAX_FIRST_INCARNATION + 1, MAX_FIRST_INCARNATION]


def test_the_incarnation_limit_applies_again_after_the_join():
    rig = make_rig()
    rig.merge(row("n1"), row(ME, MAX_FIRST_INCARNATION + 1, SUSPECT), joining=True)
    rig.merge(row(ME, MAX_FIRST_INCARNATION, SUSPECT))
    assert refutations(rig) == []
    assert rig.node.rejected == 2


def test_a_message_about_us_at_the_last_incarnation_is_rejected():
    rig = make_rig("n1")
    rig.me.incarnation = LAST_INCARNATION
    rig.suspect(ME, incarnation=LAST_INCARNATION)
    assert rig.me.incarnation == LAST_INCARNATION
    assert "last incarnation (4294967294)" in rig.emitted(MessageRejected)[0].reason


# --- local commands ---------------------------------------------------------------------------------------


def test_new_metadata_is_announced_under_the_next_incarnation():
    rig = make_rig("n1")
    rig.node.announce(b"new", rig.now, token=3)
    assert rig.queued() == [alive(ME, 2, meta=b"new")]


def test_metadata_cannot_change_while_leaving():
    rig = make_rig("n1")
    rig.node.leave(rig.now, token=0)
    with pytest.raises(LocalProtocolError, match=r"^cannot announce new metadata: the node is leaving$"):
        rig.node.announce(b"new", rig.now, token=0)


def test_metadata_cannot_change_when_the_incarnations_are_used_up():
    rig = make_rig("n1")
    rig.me.incarnation = LAST_INCARNATION
    with pytest.raises(
        LocalProtocolError, match=r"^cannot announce new metadata: no incarnation after 4294967294"
    ):
        rig.node.announce(b"new", rig.now, token=0)


def test_leaving_broadcasts_a_self_reported_dead_message_at_the_current_incarnation():
    rig = make_rig("n1")
    rig.suspect(ME)
    rig.drain_queue()
    rig.node.leave(rig.now, token=0)
    assert rig.state(ME) is LEFT
    assert rig.queued() == [Dead(2, ME, ME)]


@pytest.mark.parametrize(
    "claim", [alive(ME, 9), Suspect(9, ME, "n1"), Dead(9, ME, "n1"), alive(ME, 9, port=1)]
)
def test_messages_about_us_are_ignored_after_we_left(claim):
    rig = make_rig("n1")
    rig.node.leave(rig.now, token=0)
    rig.drain_queue()
    rig.clear_records()
    rig.receive(claim)
    assert rig.state(ME) is LEFT
    assert rig.queued() == []
    assert rig.effects == []


# --- push/pull --------------------------------------------------------------------------------------------


def test_an_alive_entry_admits_a_member_and_is_gossiped():
    rig = make_rig()
    rig.merge(row("n1", 3))
    assert rig.state("n1") is ALIVE
    assert rig.queued() == [alive("n1", 3)]


def test_gossip_and_push_pull_yield_the_same_shared_alive_object():
    first, second = make_rig(), make_rig()
    first.merge(row("n1", 3))
    second.receive(alive("n1", 3))
    assert first.member("n1").alive is second.member("n1").alive


def test_an_alive_entry_without_new_information_is_ignored():
    rig = make_rig("n1")
    rig.merge(row("n1", 1, meta=b"other"))
    assert rig.member("n1").alive.meta == b""
    assert rig.queued() == []


@pytest.mark.parametrize("moved", MOVES)
def test_an_alive_entry_with_a_new_address_triggers_pings(moved):
    rig = make_rig("n1")
    rig.merge(row("n1", 1, **moved))
    assert [ping.node for ping, _ in rig.sent(Ping)] == ["n1", "n1"]


def test_a_left_entry_is_applied_directly():
    rig = make_rig("n1")
    rig.merge(row("n1", 1, LEFT))
    assert rig.state("n1") is LEFT


@pytest.mark.parametrize("state", [SUSPECT, DEAD])
def test_a_suspect_or_dead_entry_starts_a_suspicion_without_a_reporter(state):
    rig = make_rig(*OTHERS)
    rig.merge(row("n1", 1, state))
    assert rig.state("n1") is SUSPECT
    assert rig.queued() == [Suspect(1, "n1", UNKNOWN_REPORTER)]
    assert rig.layer.events == [("suspected", "n1", UNKNOWN_REPORTER)]


@pytest.mark.parametrize("reporter", ["n2", ME, UNKNOWN_REPORTER])
def test_push_pulls_never_confirm_a_suspicion(reporter):
    rig = make_rig(*OTHERS)
    rig.suspect("n1", reporter)
    deadline = rig.node.view.suspicions["n1"].deadline
    rig.drain_queue()
    for state in (DEAD, SUSPECT, DEAD):
        rig.merge(row("n1", 1, state))
    suspicion = rig.node.view.suspicions["n1"]
    assert (suspicion.reporter, suspicion.confirmers, suspicion.deadline) == (reporter, [], deadline)
    assert rig.queued() == []


def test_our_failed_probe_makes_us_the_accuser_of_a_second_hand_suspicion():
    rig, evidence = recording_rig()
    rig.drain_queue()
    since = rig.now
    rig.merge(row("n1", 1, DEAD))
    deadline = rig.node.view.suspicions["n1"].deadline
    rig.node.view.accuse("n1", 1, rig.now, PROBE)
    assert rig.node.view.suspicions["n1"].deadline == deadline
    assert rig.queued() == [Suspect(1, "n1", ME)]
    rig.suspect("n1", "n3")
    assert rig.node.view.suspicions["n1"].deadline < deadline
    rig.declare_dead("n1", "n5")
    (found,) = evidence
    assert (found.reporter, found.accuser, found.witnesses) == ("n5", ME, ("n3",))
    assert (found.suspected_at, found.probe) == (since, PROBE)


def test_a_second_hand_suspicion_ends_in_a_death_without_an_accuser():
    rig, evidence = recording_rig()
    since = rig.now
    rig.merge(row("n1", 1, DEAD))
    rig.advance(24.0)
    (found,) = evidence
    assert (found.reporter, found.accuser, found.witnesses) == (ME, "", ())
    assert (found.suspected_at, found.origin.channel) == (since, Channel.PUSH_PULL)


@pytest.mark.parametrize("state", [SUSPECT, DEAD, LEFT])
def test_an_entry_that_is_not_alive_admits_no_member(state):
    rig = make_rig()
    rig.merge(row("n1", 1, state))
    assert list(rig.node.table.by_name) == [ME]


@pytest.mark.parametrize("state", [SUSPECT, DEAD, LEFT])
def test_an_entry_that_lists_us_as_suspect_dead_or_left_is_refuted(state):
    rig = make_rig("n1")
    rig.merge(row(ME, 4, state))
    assert refutations(rig) == [5]


def test_an_alive_entry_from_our_previous_run_is_refuted():
    rig = make_rig("n1")
    rig.merge(row(ME, 4, meta=b"former"))
    assert refutations(rig) == [5]


def test_a_differing_alive_entry_at_our_own_incarnation_is_refuted():
    rig = make_rig("n1")
    rig.merge(row(ME, 1, meta=b"former"))
    assert refutations(rig) == [2]


@pytest.mark.parametrize("bad", [row(ME, MAX_U32, SUSPECT), row("n8", meta=bytes(4000))])
def test_an_invalid_entry_is_rejected_without_affecting_the_others(bad):
    rig = make_rig("n1")
    rig.merge(row("n2"), bad, row("n3"))
    assert list(rig.node.table.by_name) == [ME, "n1", "n2", "n3"]
    assert [effect.source for effect in rig.emitted(MessageRejected)] == [bad.name]


def test_an_entry_with_oversized_metadata_leaves_the_member_unchanged():
    rig = make_rig("n1")
    rig.suspect("n1")
    rig.merge(row("n1", 2, meta=bytes(4000)))
    assert rig.state("n1") is SUSPECT
    assert rig.node.table.name_at == {address_of("n1"): "n1"}
    assert "n1" in rig.node.view.suspicions


# --- address changes of this node -------------------------------------------------------------------------


def test_moving_broadcasts_the_next_incarnation_and_starts_push_pulls():
    rig = Rig(members=["n1", "n2"])
    rig.drain_queue()
    rig.node.move(ELSEWHERE, rig.now)
    (sent,) = [message for message in rig.queued() if isinstance(message, Alive)]
    assert (sent.node, sent.addr, sent.port, sent.incarnation) == (ME, ELSEWHERE, PORT, 2)
    assert {effect.node for effect in rig.emitted(OpenPushPull)} == {"n1", "n2"}
    assert rig.me.address == Address("10.9.9.9", PORT)


@pytest.mark.parametrize(("incarnation", "refuted"), [(1, 2), (2, 3), (7, 8)])
def test_an_alive_message_with_our_previous_address_is_not_a_conflict(incarnation, refuted):
    rig = Rig(members=["n1"])
    rig.node.move(ELSEWHERE, rig.now)
    rig.clear_records()
    rig.receive(alive(ME, incarnation))
    assert len(rig.node.reclaims) == 0
    assert rig.me.incarnation == refuted
    assert rig.me.alive.addr == ELSEWHERE


def test_only_the_most_recent_previous_addresses_are_remembered():
    rig = Rig(members=["n1"])
    for number in range(MAX_FORMER_ADDRESSES + 1):
        rig.node.move(bytes((10, 9, 9, number)), rig.now)
    rig.clear_records()
    rig.receive(alive(ME, 1, addr=bytes((10, 9, 9, 0))))
    assert len(rig.node.reclaims) == 0
    rig.receive(alive(ME, 1))  # its first address
    assert len(rig.node.reclaims) == 1


def test_a_leaving_node_cannot_move():
    rig = Rig(members=["n1"])
    rig.node.leave(rig.now, 1)
    before = rig.me.alive
    with pytest.raises(LocalProtocolError, match="leaving"):
        rig.node.move(ELSEWHERE, rig.now)
    assert rig.me.alive == before


def test_the_limit_on_a_rising_incarnation_applies_in_every_window():
    rig = Rig(members=["n1"])
    for _ in range(3):
        rig.now += RISE_WINDOW
        highest = rig.member("n1").incarnation + MAX_INCARNATION_RISE
        rig.receive(alive("n1", highest), alive("n1", highest + MAX_INCARNATION_RISE))
        assert rig.member("n1").incarnation == highest


def test_the_limit_on_our_own_incarnation_applies_again_after_a_join_and_a_move():
    rig = Rig(members=["n1"])
    rig.merge(row("n1"), joining=True)
    rig.node.move(host("n77"), rig.now)
    before = rig.me.incarnation
    rig.suspect(ME, incarnation=10 * MAX_INCARNATION_RISE)
    rig.receive(alive(ME, 10 * MAX_INCARNATION_RISE))
    assert rig.me.incarnation == before


@pytest.mark.parametrize("difference", [{"meta": b"other"}, {"versions": bytes((1, 5, 2, 2, 5, 3))}])
def test_a_different_alive_message_about_us_is_refuted_only_once(difference):
    rig = Rig(members=["n1"])
    for _ in range(2):
        rig.receive(alive(ME, **difference))
        assert rig.me.incarnation == 2


def test_a_push_pull_delivers_a_refutation_that_gossip_has_lost():
    rig = Rig(members=["n1"])
    rig.suspect("n1")
    rig.merge(row("n1", 2))
    assert rig.state("n1") is ALIVE


def test_a_member_that_left_long_ago_is_evicted_with_the_claim_to_its_name():
    rig = full_rig("n1", "n2")
    rig.declare_dead("n2", "n2")
    rig.now += 31
    rig.receive(alive("n2", port=9), alive("n3"))
    assert list(rig.node.table.by_name) == [ME, "n1", "n3"]
    assert len(rig.node.reclaims) == 0


def test_an_upgraded_member_no_longer_restricts_the_protocol_version():
    rig = Rig()
    rig.receive(alive("n1", versions=bytes((1, 2, 2, 2, 5, 5))), alive("n1", 2))
    rig.receive(alive("n2", versions=bytes((1, 5, 5, 2, 5, 5))))
    assert rig.state("n2") is ALIVE


def test_adopted_members_join_and_are_counted_but_not_gossiped():
    rig = make_rig()
    queued = len(rig.node.queue)
    rig.node.view.adopt([alive("n1"), alive("n2")], rig.now)
    assert rig.layer.events == [("joined", "n1"), ("joined", "n2")]
    assert len(rig.node.queue) == queued
    assert rig.node.view.versions._counts == make_rig("n1", "n2").node.view.versions._counts
