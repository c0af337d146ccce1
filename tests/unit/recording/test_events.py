"""Tests for the member and event rows, from which the member table at any time can be reconstructed."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import ValidationError

from gossip.errors import GossipError
from gossip.recording.events import EVENTS, apply_events, event_row, member_row, read_event, read_member
from gossip.recording.framing import RecordingError, pack_row, unpack_rows
from gossip.recording.inputs import plain
from gossip.serf.effects import MemberEvent, MemberFailed
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.evidence import Channel, Evidence, Origin, ProbeRecord
from tests.unit.properties.strategies import fewer_examples
from tests.unit.recording.harness import START, Recorded
from tests.unit.recording.replay_harness import INPUTS, feed_all
from tests.unit.serf.harness import alive

TEXTS = st.sampled_from(["", "n1", "n\udcff"])
PROBES = st.builds(ProbeRecord, started=st.floats(0, 9), relays=st.just(("n2",)), nacked=st.just(()))
EVIDENCE = st.builds(
    Evidence,
    reporter=TEXTS,
    accuser=TEXTS,
    witnesses=st.lists(TEXTS, max_size=2).map(tuple),
    probe=st.none() | PROBES,
    origin=st.builds(Origin, channel=st.sampled_from(Channel), sender=TEXTS),
    deadline=st.floats(0, 9),
)


def round_trip(row: object) -> object:
    return next(unpack_rows(pack_row(row)))


def sorted_rows(table: dict[str, SerfMember]) -> list[tuple[object, ...]]:
    return sorted(map(member_row, table.values()))


@fewer_examples
@given(INPUTS)
def test_final_member_table_is_reconstructed_from_the_events(inputs):
    recorded = Recorded(max_inputs=30)
    feed_all(recorded, inputs)
    recorded.advance(5.0)
    recording = recorded.dump()
    table = recording.first_table()
    for step in recording.steps():
        apply_events(table, step.effects)
    assert [row[:7] for row in sorted_rows(table)] == [
        member_row(member)[:7] for member in sorted(recorded.bare.members(), key=lambda member: member.name)
    ]


@given(st.sampled_from(sorted(EVENTS)), EVIDENCE)
def test_events_round_trip_with_their_evidence(kind, evidence):
    member = SerfMember(alive("n1"), MemberStatus.FAILED, 0, START)
    values = {"member": member, "reporter": evidence.accuser, "evidence": evidence}
    event = EVENTS[kind](**{name: values[name] for name in EVENTS[kind].__struct_fields__})
    found = read_event(round_trip(event_row(event)))
    assert type(found) is type(event)
    assert member_row(found.member) == member_row(member)
    assert getattr(found, "evidence", None) == getattr(event, "evidence", None)


def test_stored_field_and_event_names_are_stable():
    """If you rename a field of these classes, keep using the old name in recordings."""
    probe = ProbeRecord(1.0, (), ())
    assert set(plain(Evidence(probe=probe))) == {
        "reporter", "accuser", "witnesses", "suspected_at", "probe", "origin", "deadline", "minimum",
        "confirmations", "health", "incarnation",
    }  # fmt: skip
    assert set(plain(probe)) == {"started", "relays", "nacked", "deadline", "health", "stream"}
    assert plain(Origin(Channel.PUSH_PULL, "n1")) == {"channel": "push/pull", "sender": "n1"}
    assert list(EVENTS)[:9] == [
        "joined", "updated", "suspected", "confirmed", "refuted", "leaving", "left", "failed", "reaped",
    ]  # fmt: skip
    member = SerfMember(alive("n1"), MemberStatus.FAILED, 3, START)
    me = member.alive
    assert member_row(member) == (
        *("n1", me.addr, me.port, me.meta, me.versions, me.incarnation),
        *(4, START),
    )


def test_extra_fields_from_later_versions_are_ignored():
    member = SerfMember(alive("n1"), MemberStatus.ALIVE, 0, START)
    longer = [*member_row(member), "more"]
    assert member_row(read_member(round_trip(longer))) == member_row(member)


ROW = list(member_row(SerfMember(alive("n1"), MemberStatus.ALIVE, 0, START)))


@pytest.mark.parametrize(
    ("place", "value"),
    [(0, 1), (0, b"n1"), (1, bytes(3)), (2, 2**40), (2, -1), (4, bytes(5)), (5, "1"), (6, 9), (7, "soon")],
)
def test_invalid_member_row_is_rejected(place, value):
    with pytest.raises((ValidationError, GossipError)):
        read_member([*ROW[:place], value, *ROW[place + 1 :]])


def test_unknown_event_kind_is_rejected_with_a_clear_error():
    with pytest.raises(RecordingError, match="this version does not know the member event 'promoted'"):
        read_event(["promoted", ROW, None])


def test_every_member_event_type_has_a_kind():
    assert set(EVENTS.values()) == set(MemberEvent.__args__)
    assert EVENTS["failed"] is MemberFailed
