"""Members and events as plain rows: the table at any time follows from them, whatever the core did."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import ValidationError

from gossip.errors import GossipError
from gossip.recording.events import EVENTS, event_row, follow, member_row, read_event, read_member
from gossip.recording.inputs import plain
from gossip.recording.rows import RecordingError, pack_row, unpack_rows
from gossip.serf.effects import MemberEvent, MemberFailed
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.evidence import Channel, Evidence, Origin, ProbeRecord
from tests.recording.rig import START, Recorded
from tests.recording.test_replay import INPUTS, feed_all
from tests.serf.rig import alive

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


def through_a_file(row: object) -> object:
    return next(unpack_rows(pack_row(row)))


def shown(table: dict[str, SerfMember]) -> list[tuple[object, ...]]:
    return sorted(map(member_row, table.values()))


@given(INPUTS)
def test_the_members_at_the_end_follow_from_those_at_the_start_and_the_events(inputs):
    recorded = Recorded(max_inputs=30)
    feed_all(recorded, inputs)
    recorded.advance(5.0)
    recording = recorded.dump()
    table = recording.first_table()
    for step in recording.steps():
        follow(table, step.effects)
    assert [row[:7] for row in shown(table)] == [
        member_row(member)[:7] for member in sorted(recorded.bare.members(), key=lambda member: member.name)
    ]


@given(st.sampled_from(sorted(EVENTS)), EVIDENCE)
def test_events_come_back_with_their_evidence(kind, evidence):
    member = SerfMember(alive("n1"), MemberStatus.FAILED, 0, START)
    values = {"member": member, "reporter": evidence.accuser, "evidence": evidence}
    event = EVENTS[kind](**{name: values[name] for name in EVENTS[kind].__struct_fields__})
    found = read_event(through_a_file(event_row(event)))
    assert type(found) is type(event)
    assert member_row(found.member) == member_row(member)
    assert getattr(found, "evidence", None) == getattr(event, "evidence", None)


def test_the_names_that_files_hold_stay():
    """Whoever renames a field of these classes keeps the old name in the file."""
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


def test_rows_of_later_versions_may_be_longer():
    member = SerfMember(alive("n1"), MemberStatus.ALIVE, 0, START)
    longer = [*member_row(member), "more"]
    assert member_row(read_member(through_a_file(longer))) == member_row(member)


ROW = list(member_row(SerfMember(alive("n1"), MemberStatus.ALIVE, 0, START)))


@pytest.mark.parametrize(
    ("place", "value"),
    [(0, 1), (0, b"n1"), (1, bytes(3)), (2, 2**40), (2, -1), (4, bytes(5)), (5, "1"), (6, 9), (7, "soon")],
)
def test_an_impossible_member_is_refused(place, value):
    with pytest.raises((ValidationError, GossipError)):
        read_member([*ROW[:place], value, *ROW[place + 1 :]])


def test_an_event_of_a_later_version_is_refused_in_words():
    with pytest.raises(RecordingError, match="this version does not know the member event 'promoted'"):
        read_event(["promoted", ROW, None])


def test_events_are_the_members_events():
    assert set(EVENTS.values()) == set(MemberEvent.__args__)
    assert EVENTS["failed"] is MemberFailed
