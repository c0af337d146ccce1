"""Tests for the recorder: every input is captured, and old windows are discarded."""

import inspect

from gossip.recording.framing import unpack_rows
from gossip.recording.recorder import MAX_INPUT_BYTES, MAX_INPUTS, VERBS, RecordedNode, Recorder, record
from gossip.recording.recording import encode_recording
from gossip.recording.state_codec import dump_state
from gossip.serf.node import SerfNode
from gossip.swim.effects import OpenPushPull
from gossip.wire.codec import encode
from tests.unit.recording.harness import START, Recorded, new_node
from tests.unit.serf.harness import address_of, alive

READS = {
    "answer_stream_ping",
    "clocks",
    "coordinate",
    "count_alive",
    "counters",
    "is_suspect",
    "last_heard",
    "local_health",
    "local_state",
    "member",
    "members",
    "notable_members",
    "own_state",
    "pending_broadcasts",
    "rejected",
    "saved_state",
    "seeds",
    "expected_names",
    "stats",
    "status",
    "suspects",
    "swim",
    "tags",
}
"""The `SerfNode` attributes that do not change the node, as `test_reads_change_nothing` verifies."""


def public(cls: type) -> set[str]:
    return {name for name in vars(cls) if not name.startswith("_")}


def test_every_public_method_is_recorded_or_read_only():
    assert public(SerfNode) - READS == set(VERBS)


def test_reads_change_nothing():
    recorded = Recorded()
    recorded.node.receive_packet([encode(alive("n1")), encode(alive("n2"))], address_of("n1"), START)
    before = dump_state(recorded.bare)
    arguments = {
        "answer_stream_ping": [inspect],
        "coordinate": ["n1"],
        "is_suspect": ["n1"],
        "member": ["n1"],
        "expected_names": [OpenPushPull(address_of("n1"), "n1", join=False)],
    }
    for name in READS - {"answer_stream_ping"}:
        found = getattr(recorded.node, name)
        if inspect.ismethod(found):
            found(
                *arguments.get(name, []), **({"join": True} if name in {"local_state", "own_state"} else {})
            )
    assert dump_state(recorded.bare) == before


def test_call_numbers_are_stable():
    assert VERBS[:8] == (
        "receive_packet",
        "handle_timeout",
        "effects",
        "next_deadline",
        "receive_user_message",
        "merge_remote_state",
        "stream_ping_answered",
        "announce_join",
    )


def test_proxy_returns_the_same_values_as_the_node():
    recorded = Recorded()
    assert recorded.node.name == recorded.bare.name
    assert recorded.node.members() == recorded.bare.members()
    assert recorded.node.force_leave("nobody", prune=False, now=START) == 0
    assert isinstance(recorded.node, RecordedNode)


def test_window_ends_at_its_input_limit():
    recorded = Recorded(max_inputs=3)
    for _ in range(3):
        recorded.node.handle_timeout(START)
    assert recorded.recorder.renewals == 0
    recorded.node.handle_timeout(START)
    assert recorded.recorder.renewals == 1
    recorded.check()


def test_window_ends_at_its_byte_limit():
    recorded = Recorded(max_bytes=100)
    part = bytes(40)
    for _ in range(2):
        recorded.node.receive_packet([part], address_of("n1"), START)
    assert recorded.recorder.renewals == 0
    recorded.node.receive_packet([part], address_of("n1"), START)
    assert recorded.recorder.renewals == 1
    recorded.check()


def test_dump_covers_at_least_one_full_window_once_one_has_filled():
    recorded = Recorded(max_inputs=5)
    for number in range(1, 40):
        recorded.node.handle_timeout(START + number)
        snapshot = recorded.recorder.snapshot()
        kept = [len(list(unpack_rows(inputs))) for inputs in snapshot.inputs]
        assert sum(kept) == min(number, 5 + kept[-1])
        assert len(kept) == (1 if number <= 5 else 2)
        recorded.check()


def test_recorder_memory_is_bounded():
    recorded = Recorded(max_inputs=10**9, max_bytes=2000)
    for number in range(500):
        recorded.node.receive_packet([bytes(50)], address_of("n1"), START + number)
        recorded.settle()
    snapshot = recorded.recorder.snapshot()
    assert sum(map(len, snapshot.inputs)) <= 2 * (2000 + 100)
    assert len(encode_recording(snapshot, "", START)) < 20_000


def test_default_limits_use_at_most_four_megabytes():
    assert 2 * MAX_INPUT_BYTES <= 4 * 1024 * 1024
    assert MAX_INPUTS <= 20_000


def test_snapshot_is_unaffected_by_later_inputs():
    recorded = Recorded()
    recorded.node.handle_timeout(START)
    snapshot = recorded.recorder.snapshot()
    kept = encode_recording(snapshot, "", START)
    recorded.advance(5.0)
    assert encode_recording(snapshot, "", START) == kept


def test_recording_can_start_on_a_running_node():
    node = new_node()
    for number in range(20):
        node.handle_timeout(START + number)
    late = record(node, Recorder(node))
    late.handle_timeout(START + 30)
    recorded = Recorded(node)
    recorded.now = START + 30
    recorded.advance(5.0)
    recorded.check()


def test_repeated_next_deadline_calls_are_recorded_once():
    recorded = Recorded()
    for _ in range(5):
        recorded.node.next_deadline()
    assert len(list(unpack_rows(recorded.recorder.snapshot().inputs[0]))) == 1
