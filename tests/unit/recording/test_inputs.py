"""Tests for input rows: stored names are stable, and arbitrary bytes are either read or rejected."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.recording.framing import RecordingError, pack_row
from gossip.recording.inputs import PEER_ROW, VERBS, StepReader, plain
from gossip.serf.queries import IncomingQuery, QueryRequest
from gossip.wire.messages import MemberState, NodeState, PushPull
from tests.unit.properties.strategies import fewer_examples
from tests.unit.recording.harness import START, Recorded
from tests.unit.recording.replay_harness import INPUTS, feed_all

VALUES = st.recursive(
    st.none() | st.integers(-(2**63), 2**64 - 1) | st.floats() | st.text(max_size=3) | st.binary(max_size=3),
    lambda each: st.lists(each, max_size=4) | st.dictionaries(st.text(max_size=3), each, max_size=3),
    max_leaves=12,
)


def test_stored_method_and_field_names_are_stable():
    """If you rename a field of these classes, keep using the old name in recordings."""
    assert VERBS[:24] == (
        "receive_packet", "handle_timeout", "effects", "next_deadline", "receive_user_message",
        "merge_remote_state", "stream_ping_answered", "announce_join", "begin_leave", "finish_leave",
        "force_leave", "set_tags", "user_event", "push_pull_now", "query", "respond", "stream_ping_failed",
        "check_paths", "join", "keep_joining", "remember_seeds", "seeds_resolved", "contact_ended", "move",
    )  # fmt: skip
    assert NodeState.__struct_fields__[: len(PEER_ROW)] == PEER_ROW
    assert set(PushPull.__struct_fields__) == {"join", "nodes", "user_state"}
    assert {"name", "payload", "nodes", "tags", "wants_acks", "relay_factor", "timeout"} <= set(
        QueryRequest.__struct_fields__
    )
    assert {"ltime", "id", "name", "payload", "source_node", "addr", "port", "relay_factor"} <= set(
        IncomingQuery.__struct_fields__
    )


def test_push_pull_members_are_read_with_named_fields():
    row = NodeState("n1", bytes(4), 7946, b"", 1, MemberState.SUSPECT, b"")
    remote = plain(PushPull(join=True, nodes=(row,), user_state=b"x"))
    (step,) = StepReader().read(
        pack_row((VERBS.index("merge_remote_state"), {"remote": remote, "now": START}))
    )
    (found,) = step.arguments["remote"]["nodes"]
    assert found == dict(zip(PEER_ROW, ("n1", bytes(4), 7946, b"", 1, 1, b""), strict=True))


@fewer_examples
@given(INPUTS)
def test_steps_are_numbered_and_in_time_order(inputs):
    recorded = Recorded()
    feed_all(recorded, inputs)
    steps = list(recorded.dump().steps())
    times = [step.now for step in steps if step.now is not None]
    assert times == sorted(times)
    assert [step.number for step in steps] == list(range(1, len(steps) + 1))


@given(
    st.lists(
        st.integers(0, 30).flatmap(lambda verb: st.lists(VALUES, max_size=5).map(lambda row: [verb, *row]))
    )
)
def test_arbitrary_values_are_read_or_rejected(rows):
    with suppress(RecordingError):
        list(StepReader().read(b"".join(map(pack_row, rows))))


@given(st.binary(max_size=100))
def test_arbitrary_bytes_are_read_or_rejected(data):
    with suppress(RecordingError):
        list(StepReader().read(data))


def test_unknown_call_is_rejected_with_a_clear_error():
    with pytest.raises(RecordingError, match="input 1 is not a call that this version knows"):
        list(StepReader().read(pack_row((len(VERBS), {}))))
