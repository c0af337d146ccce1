"""Tests that keys never appear in recordings, and that redaction does not change a replay."""

import base64

import pytest
from hypothesis import given

from gossip.recording.recording import encode_recording
from gossip.recording.redaction import redacted, redacted_payload
from gossip.recording.state_codec import dump_state
from gossip.serf.queries import QueryRequest
from gossip.wire.codec import encode
from gossip.wire.messages import UserMessage
from gossip.wire.serf_codec import decode_serf, encode_serf
from gossip.wire.serf_messages import OtherSerfMessage, Query, QueryResponse, SerfMessageType, UserEvent
from tests.unit.properties.strategies import HOSTILE, PARTS
from tests.unit.recording.harness import START, Recorded, new_node
from tests.unit.serf.harness import PORT, address_of, alive, host

KEY = base64.b64encode(bytes(range(32)))


def key_query(name: str = "_serf_install-key", payload: bytes = b"\x07\x81\xa3Key\xc4\x2c" + KEY) -> bytes:
    return encode_serf(Query(3, 9, host("n1"), PORT, "n1", (), 0, 0, 10**9, name, payload))


def part(payload: bytes) -> bytes:
    return encode(UserMessage(payload))


@pytest.mark.parametrize("name", ["_serf_install-key", "_serf_use-key", "_serf_remove-key"])
def test_key_query_is_unchanged_except_for_its_payload(name):
    original, scrubbed = decode_serf(key_query(name)), decode_serf(redacted_payload(key_query(name)))
    assert KEY in original.payload
    assert scrubbed.payload == bytes(len(original.payload))
    assert (scrubbed.ltime, scrubbed.id, scrubbed.name, scrubbed.flags) == (
        original.ltime,
        original.id,
        original.name,
        original.flags,
    )
    assert len(redacted_payload(key_query(name))) == len(key_query(name))


def test_length_is_preserved_for_non_minimal_integer_encodings():
    padded = key_query().replace(b"\xa5LTime\x03", b"\xa5LTime\xcf" + bytes(7) + b"\x03")
    assert decode_serf(padded) == decode_serf(key_query())
    assert len(redacted_payload(padded)) == len(padded)
    assert KEY not in redacted_payload(padded)


@pytest.mark.parametrize(
    "payload",
    [
        encode_serf(QueryResponse(3, 9, "n1", 0, b"\x08" + KEY)),
        encode_serf(OtherSerfMessage(SerfMessageType.KEY_REQUEST, KEY)),
        encode_serf(OtherSerfMessage(SerfMessageType.KEY_RESPONSE, KEY)),
        encode_serf(OtherSerfMessage(SerfMessageType.RELAY, KEY)),
        b"\x05" + KEY,  # broken
        b"\x04" + KEY,
        b"\x63" + KEY,  # unknown
        key_query(payload=bytes(9000) + KEY),  # too long
    ],
)
def test_messages_that_may_contain_keys_are_redacted(payload):
    assert KEY not in redacted(part(payload))


@pytest.mark.parametrize(
    "payload", [key_query("uptime"), encode_serf(UserEvent(3, "deploy", KEY)), key_query(payload=b""), b""]
)
def test_user_queries_and_events_are_not_redacted(payload):
    assert redacted(part(payload)) == part(payload)


@given(PARTS | HOSTILE)
def test_a_redacted_message_has_the_same_effect(message):
    original, scrubbed = new_node(), new_node()
    original.receive_packet([message], address_of("n1"), START)
    scrubbed.receive_packet([redacted(message)], address_of("n1"), START)
    assert dump_state(original) == dump_state(scrubbed)
    assert redacted(redacted(message)) == redacted(message)


def test_name_conflict_query_is_not_redacted_and_replays():
    recorded = Recorded()
    recorded.node.receive_packet([encode(alive("n1"))], address_of("n1"), START)
    asked = part(key_query("_serf_conflict", b"n1"))
    recorded.node.receive_packet([asked], address_of("n1"), START)
    recorded.node.query(QueryRequest(name="_serf_conflict", payload=b"n1"), START)
    recorded.settle()
    assert redacted(asked) == asked
    recorded.check()


@pytest.mark.parametrize("settles", [True, False])
def test_no_input_path_leaks_a_key_into_a_recording(settles):
    recorded = Recorded(max_inputs=7)
    response = encode_serf(QueryResponse(3, 9, "n1", 0, b"\x08" + KEY))
    recorded.node.receive_packet([encode(alive("n1"))], address_of("n1"), START)
    for number in range(4):
        original = Query(3 + number, 9, host("n1"), PORT, "n1", (), 0, 0, 10**9, "_serf_use-key", KEY)
        recorded.node.receive_packet(
            [part(encode_serf(original)), part(response)], address_of("n1"), START + number
        )
        recorded.node.receive_user_message(key_query(), START + number)
        recorded.node.handle_timeout(START + number + 0.5)
        if settles:
            recorded.settle()
        data = encode_recording(recorded.recorder.snapshot(), "", START)
        assert KEY not in data
        assert b"_serf_use-key" in data
        assert b"_serf_install-key" in data
    assert recorded.recorder.renewals
    recorded.check()
    # The node rebroadcasts the original.
    assert KEY in b"".join(recorded.bare._broadcasts.queries.take(10_000, 1))
