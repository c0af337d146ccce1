"""Tests that a replay reproduces the recorded effects and state, and behaves identically afterwards."""

from contextlib import suppress
from inspect import signature

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.errors import GossipError
from gossip.recording.framing import RecordingError, pack_row, unpack_rows
from gossip.recording.inputs import COMMANDS, EFFECTS, HANDLE_TIMEOUT, MAX_TIME, RECEIVE_PACKET, VERBS
from gossip.recording.recorder import outcome
from gossip.recording.recording import RecordedWindow, Recording
from gossip.recording.replay import ARGUMENTS, Replay
from gossip.recording.state_codec import dump_state, load_state
from gossip.serf.anti_entropy import read_state
from gossip.serf.chunked_merge import split_into_chunks
from gossip.serf.node import SerfNode
from gossip.serf.queries import QueryRequest
from gossip.wire.codec import encode
from gossip.wire.messages import PushPull
from gossip.wire.serf_codec import encode_serf
from tests.unit.properties.strategies import fewer_examples
from tests.unit.recording.harness import START, Recorded, new_node
from tests.unit.recording.replay_harness import (
    CALLS,
    INPUTS,
    feed_all,
)
from tests.unit.serf.harness import alive, past, state


@pytest.mark.system
def test_input_strategy_covers_every_recorded_method():
    drawn = set()

    @settings(max_examples=500, database=None)
    @given(CALLS)
    def draw(call):
        drawn.add(call[0])

    draw()
    assert drawn == set(COMMANDS)


def test_every_argument_of_a_call_has_a_type():
    names = {name for verb in VERBS for name in signature(getattr(SerfNode, verb)).parameters}
    assert names - {"self"} == set(ARGUMENTS)


def test_local_query_replays():
    recorded = Recorded()
    recorded.node.query(QueryRequest(name="uptime", tags={"role": "web"}), START)
    recorded.settle()
    replay = recorded.check()
    assert replay.counts["query"] == 1


def test_chunked_merge_replays():
    recorded = Recorded()
    serf = encode_serf(state(7, {"n1": 3, "\udcff": 4}, ["n1"], 5, [past(4, "deploy")], 6))
    remote = PushPull(False, (), serf)
    for portion in split_into_chunks(remote, read_state(serf), recorded.node.clocks, joining=False):
        recorded.node.merge_remote_state(portion, initiated=False, now=START)
        recorded.settle()
    assert recorded.node.clocks == (6, 4, 5)
    assert recorded.check().counts["merge_remote_state"] == 4


@fewer_examples
@given(INPUTS, INPUTS, INPUTS)
def test_replayed_node_has_the_same_state_and_future_behaviour(before, recorded_part, after):
    past = Recorded()
    feed_all(past, before)
    recorded = Recorded(past.bare)
    recorded.now = past.now
    feed_all(recorded, recorded_part)
    replay = recorded.check()

    replayed = Recorded(replay.node)
    replayed.now = recorded.now
    for each in (recorded, replayed):
        feed_all(each, after)
        each.advance(40.0)
    assert dump_state(replayed.bare) == dump_state(recorded.bare)
    assert (
        b"".join(replayed.recorder.snapshot().inputs)[-500:]
        == b"".join(recorded.recorder.snapshot().inputs)[-500:]
    )


@fewer_examples
@given(INPUTS, st.integers(1, 12), st.booleans())
def test_starting_new_windows_does_not_change_the_node(inputs, most, settles):
    recorded, bare = Recorded(max_inputs=most), Recorded()
    for each in (recorded, bare):
        feed_all(each, inputs, settles=settles)
    assert dump_state(recorded.bare) == dump_state(bare.bare)
    recorded.check()


@fewer_examples
@given(INPUTS)
def test_state_round_trips(inputs):
    recorded = Recorded()
    feed_all(recorded, inputs, settles=False)
    state = dump_state(recorded.bare)
    assert dump_state(recorded.bare) == state
    assert dump_state(load_state(state)) == state


def test_run_from_start_to_leave_replays():
    recorded = Recorded(max_inputs=20)
    node = recorded.node
    feed_all(recorded, [("packet", [b"\x03junk"], "n1"), ("wait", 3.0)])
    node.user_event("deploy", b"v2", coalesce=True, now=recorded.now)
    node.begin_leave(recorded.now)
    recorded.advance(10.0)
    replay = recorded.check()
    assert recorded.recorder.renewals
    assert replay.node.status == node.status
    assert replay.steps == sum(replay.counts.values())


def recording(*rows: object, digest: bytes = b"", state: bytes = b"") -> Recording:
    inputs = b"".join(map(pack_row, rows))
    return Recording(
        gossip="0",
        python="3",
        node="x",
        at="now",
        now=START,
        members=b"",
        state=state or dump_state(new_node()),
        stretches=(RecordedWindow(inputs, digest),),
    )


def run(made: Recording, until: float = float("inf")) -> Replay:
    replay = Replay(made)
    for _ in replay.run(until):
        pass
    return replay


def test_different_final_state_is_reported():
    replay = run(recording((HANDLE_TIMEOUT, START + 1)))
    assert replay.is_complete
    assert replay.differences == ["the state after window 1 differs from the recorded one"]


def test_different_effects_are_reported_with_the_input_number():
    replay = run(recording((HANDLE_TIMEOUT, START), (EFFECTS, 7)))
    assert replay.differences[0] == "input 2 produces different effects"


def test_replay_stops_at_the_until_time():
    rows = [(HANDLE_TIMEOUT, START + seconds) for seconds in range(10)]
    assert run(recording(*rows), until=4.0).steps == 6  # the sixth was read but not replayed
    assert not run(recording(*rows), until=4.0).is_complete
    assert run(recording(*rows), until=9.0).is_complete


def test_call_that_the_node_rejects_is_replayed_with_its_error():
    recorded = Recorded()
    with pytest.raises(GossipError):
        recorded.node.set_tags({"x": "y" * 600}, START)
    steps = list(Replay(recorded.dump()).run())
    assert "exceeds limit" in steps[-1].error
    recorded.check()


@pytest.mark.parametrize(
    ("row", "expected_error"),
    [
        (7, "input 1 is not a call that this version knows"),
        ([], "input 1 is not a call"),
        (["__init__"], "input 1 is not a call"),
        ([len(VERBS)], "input 1 is not a call"),
        ([-1], "input 1 is not a call"),
        ([True], "input 1 is not a call"),
        ([RECEIVE_PACKET, 1], "input 1 is corrupt: Expected `array` of at least length 5"),
        ([RECEIVE_PACKET, [], b"h", 7946, 1.0], "input 1 is corrupt: Expected `str`, got `bytes`"),
        ([HANDLE_TIMEOUT], "input 1 is corrupt: Expected `array` of at least length 2"),
        ([HANDLE_TIMEOUT, "soon"], "input 1 is corrupt: Expected `float`, got `str`"),
        ([HANDLE_TIMEOUT, float("nan")], "input 1 has the invalid time nan: the previous input was at 0.0"),
        ([HANDLE_TIMEOUT, float("inf")], "input 1 has the invalid time inf: the previous input was at 0.0"),
        (
            [HANDLE_TIMEOUT, MAX_TIME],
            f"input 1 has the invalid time {MAX_TIME}: the previous input was at 0.0",
        ),
        ([HANDLE_TIMEOUT, -1.0], "input 1 has the invalid time -1.0: the previous input was at 0.0"),
        ([VERBS.index("announce_join"), [1.0]], "input 1 is corrupt: Expected `object`, got `array`"),
        ([VERBS.index("announce_join"), {}], "input 1 (announce_join): missing a required argument: 'now'"),
        ([VERBS.index("announce_join"), {"now": "soon"}], "input 1 is corrupt: Expected `float`, got `str`"),
        ([VERBS.index("announce_join"), {"then": 1}], "has an unknown argument 'then'"),
        ([VERBS.index("announce_join"), {"self": 1}], "has an unknown argument 'self'"),
        ([VERBS.index("set_tags"), {"tags": 5, "now": 1.0}], "(set_tags): Expected `object`, got `int`"),
        ([VERBS.index("stream_ping_answered"), {"seq": 1.5, "now": 1.0}], "Expected `int`, got `float`"),
    ],
)
def test_malicious_input_is_rejected(row, expected_error):
    with pytest.raises(RecordingError) as caught:
        run(recording(row))
    assert expected_error in str(caught.value)


@fewer_examples
@given(st.data())
def test_corrupted_state_either_replays_or_raises_recording_error(data):
    recorded = Recorded()
    feed_all(recorded, [("packet", [encode(alive("n1")), encode(alive("n2"))], "n1"), ("wait", 4.0)])
    state = bytearray(dump_state(new_node()))
    for _ in range(data.draw(st.integers(1, 3))):
        state[data.draw(st.integers(0, len(state) - 1))] = data.draw(st.integers(0, 255))
    inputs = recorded.recorder.snapshot().inputs[0]
    made = msgspec.structs.replace(recording(), state=bytes(state), stretches=(RecordedWindow(inputs, b""),))
    with suppress(RecordingError):
        run(made)


def test_state_that_crashes_the_node_gives_a_clear_error():
    rows = list(unpack_rows(dump_state(new_node())))
    place = next(row for row in rows[1:] if row[0] == "MemberTable")
    place[1:] = [None] * len(place[1:])
    with pytest.raises(
        RecordingError, match=r"input 1 \(receive_packet\) makes the core fail: AttributeError"
    ):
        run(
            recording(
                (RECEIVE_PACKET, [encode(alive("n1"))], "h", 1, START), state=b"".join(map(pack_row, rows))
            )
        )


def test_time_that_goes_backwards_is_rejected():
    with pytest.raises(
        RecordingError, match=r"input 2 has the invalid time 1000.0: the previous input was at 1001.0"
    ):
        run(recording((HANDLE_TIMEOUT, START + 1), (HANDLE_TIMEOUT, START)))


def test_checksum_differs_for_different_effects():
    node = new_node()
    first = node.effects()
    node.user_event("x", b"", coalesce=False, now=START)
    assert outcome(first) != outcome(node.effects()) != outcome([])
