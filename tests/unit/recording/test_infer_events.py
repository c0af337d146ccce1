"""Tests for inferring member events from the messages that a node received."""

import pytest

from gossip.recording.format_1 import EventInferrer
from gossip.recording.inputs import RecordedCall, plain
from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberSuspected,
    MemberUpdated,
    SuspicionConfirmed,
    SuspicionRefuted,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.wire.codec import encode
from gossip.wire.messages import Dead, MemberState, NodeState, PushPull, Suspect, UserMessage
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import LeaveIntent
from tests.unit.recording.harness import START
from tests.unit.serf.harness import ME, address_of, alive


def inferred_events(*messages: object) -> list[object]:
    """Return the events inferred when a node without peers receives `messages` from n2, one per packet."""
    me = SerfMember(alive(ME), MemberStatus.ALIVE, 0, START)
    inferrer = EventInferrer({ME: me}, ME)
    found: list[object] = []
    for number, message in enumerate(messages):
        part = message if isinstance(message, bytes) else encode(message)
        arguments = {"parts": (part,), "source": plain(address_of("n2"))}
        found += inferrer.observe(RecordedCall(number, "receive_packet", arguments, START + number))
    return found


LEAVE = UserMessage(encode_serf(LeaveIntent(5, "n1")))


@pytest.mark.parametrize(
    ("messages", "events"),
    [
        ([alive("n1"), alive("n1")], [MemberJoined]),
        ([alive("n1"), Suspect(1, "n1", "n2"), Suspect(1, "n1", "n2")], [MemberJoined, MemberSuspected]),
        (
            [alive("n1"), Suspect(1, "n1", "n2"), Suspect(1, "n1", "n3"), Dead(1, "n1", "n3")],
            [MemberJoined, MemberSuspected, SuspicionConfirmed, MemberFailed],
        ),
        (
            [alive("n1"), Suspect(1, "n1", "n2"), alive("n1", 2)],
            [MemberJoined, MemberSuspected, SuspicionRefuted],
        ),
        ([alive("n1"), Dead(1, "n1", "n1"), alive("n1", 2)], [MemberJoined, MemberLeft, MemberJoined]),
        ([alive("n1"), LEAVE, Dead(1, "n1", "n2")], [MemberJoined, MemberLeaving, MemberLeft]),
        ([alive("n1"), Dead(1, "n1", "n2"), LEAVE], [MemberJoined, MemberFailed, MemberLeft]),
        ([alive("n1", 2), Dead(1, "n1", "n2"), Suspect(1, "n1", "n2")], [MemberJoined]),
        ([Dead(1, "n1", "n2"), Suspect(1, "n1", "n2"), LEAVE, b"", b"\xffjunk"], []),
    ],
)
def test_events_are_inferred_from_packets(messages, events):
    assert [type(event) for event in inferred_events(*messages)] == events


def test_accusers_are_kept_in_order():
    failed = inferred_events(
        alive("n1"), Suspect(1, "n1", "n2"), Suspect(1, "n1", "n3"), Dead(1, "n1", "n4")
    )[-1]
    assert (failed.evidence.reporter, failed.evidence.accuser, failed.evidence.witnesses) == (
        "n4",
        "n2",
        ("n3",),
    )


def test_events_are_inferred_from_a_push_pull():
    def row(name: str, state: MemberState) -> NodeState:
        member = alive(name)
        return NodeState(name, member.addr, member.port, member.meta, 1, state, member.versions)

    states = (MemberState.ALIVE, MemberState.SUSPECT, MemberState.DEAD, MemberState.LEFT)
    remote = PushPull(join=False, nodes=tuple(map(row, "abcd", states)), user_state=b"")
    table = {ME: SerfMember(alive(ME), MemberStatus.ALIVE, 0, START)}
    step = RecordedCall(
        1, "merge_remote_state", {"remote": {"nodes": plain_rows(remote)}, "peer": "n2"}, START
    )
    found = [(type(event), event.member.name) for event in EventInferrer(table, ME).observe(step)]
    assert found == [
        *((MemberJoined, "a"), (MemberJoined, "b"), (MemberSuspected, "b")),
        *((MemberJoined, "c"), (MemberSuspected, "c"), (MemberJoined, "d"), (MemberLeft, "d")),
    ]


def plain_rows(remote: PushPull) -> list[object]:
    return [plain(row) for row in remote.nodes]


def test_events_are_inferred_from_local_commands():
    table = {ME: SerfMember(alive(ME), MemberStatus.ALIVE, 0, START)}
    inferrer = EventInferrer(table, ME)
    (updated,) = inferrer.observe(RecordedCall(1, "set_tags", {"tags": {"role": "db"}}, START))
    assert isinstance(updated, MemberUpdated)
    assert updated.member.tags == {"role": "db"}
    (leaving,) = inferrer.observe(RecordedCall(2, "begin_leave", {}, START))
    assert isinstance(leaving, MemberLeaving)
