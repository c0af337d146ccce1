"""Tests of both sides of the IPC protocol, including conversations recorded from Serf."""

import json
import tracemalloc
from contextlib import suppress

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.ipc.bodies import (
    Auth,
    Handshake,
    JoinCount,
    JoinRequest,
    LogLine,
    MemberFilter,
    MemberList,
    MonitorLevel,
    Stats,
    StreamEvent,
    StreamFilter,
)
from gossip.ipc.coordinate_bodies import FoundCoordinate
from gossip.ipc.protocol import (
    AUTHENTICATION_REQUIRED,
    HANDSHAKE_REQUIRED,
    MAX_PENDING,
    MAX_REQUEST_BYTES,
    MAX_REQUEST_ITEMS,
    MAX_REQUEST_LISTS,
    MAX_RESPONSE_BYTES,
    MAX_RESPONSE_ITEMS,
    UNSUPPORTED_COMMAND,
    ClientConversation,
    Command,
    IpcRequest,
    IpcResponse,
    Pushed,
    RequestReader,
    encode_record,
    encode_response,
)
from gossip.wire.object_reader import CHUNK_BYTES
from tests.support.paths import ROOT

VECTORS = ROOT / "tests" / "vectors"
OURS = {str(command) for command in Command}


def commands(messages):
    return [message["Command"] for message in messages if "Command" in message]


def is_supported(messages):
    return set(commands(messages)) <= OURS


# Recorded conversations between Serf's CLI and a Serf agent, and single exchanges for all error paths.
CONVERSATIONS = [
    v for v in json.loads((VECTORS / "rpc_cli.json").read_text()) if is_supported(v["decoded"]["client"])
]
CROSSING = (
    "event-with-stream",
    "query-with-stream",
    "respond",
    "respond-unknown",
    "query-serf-ping-nil-payload",
)
"""Exchanges whose recording includes records of a subscription that another exchange opened."""
EXCHANGES = [
    v
    for v in json.loads((VECTORS / "rpc.json").read_text())
    if is_supported(v["decoded"]["request"]) and v["name"] not in CROSSING
]


def named(vectors):
    return {"argvalues": vectors, "ids": [vector["name"] for vector in vectors]}


def requests_in(data):
    reader = RequestReader()
    reader.receive_data(data)
    found = []
    while (request := reader.next_request()) is not None:
        found.append(request)
    return found


def events_of(conversation, data):
    conversation.receive_data(data)
    found = []
    while (event := conversation.next_event()) is not None:
        found.append(event)
    return found


def pack(*messages):
    return b"".join(msgpack.packb(message, use_bin_type=True) for message in messages)


def unpack(data):
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(data)
    return list(unpacker)


@pytest.mark.parametrize("vector", **named(CONVERSATIONS))
def test_requests_of_the_serf_cli_round_trip(vector):
    recorded = bytes.fromhex(vector["client_hex"])
    requests = requests_in(recorded)
    assert [request.command for request in requests] == commands(vector["decoded"]["client"])
    conversation = ClientConversation()
    ours = [conversation.send(Command(request.command), request.body) for request in requests]
    assert [seq for seq, _ in ours] == [request.seq for request in requests]
    assert unpack(b"".join(data for _, data in ours)) == unpack(recorded)


@pytest.mark.parametrize("vector", **named(CONVERSATIONS))
def test_responses_of_a_serf_agent_round_trip(vector):
    recorded = bytes.fromhex(vector["agent_hex"])
    conversation, requests = ClientConversation(), {}
    for request in requests_in(bytes.fromhex(vector["client_hex"])):
        conversation.send(Command(request.command), request.body)
        requests[request.seq] = request
    ours = []
    for event in events_of(conversation, recorded):
        if isinstance(event, Pushed):
            ours.append(encode_record(event.seq, event.record))
        else:
            ours.append(encode_response(requests[event.seq], error=event.error, body=event.body))
    assert unpack(b"".join(ours)) == unpack(recorded)


@pytest.mark.parametrize("vector", **named(EXCHANGES))
def test_single_exchanges_leave_nothing_unread(vector):
    requests = requests_in(bytes.fromhex(vector["request_hex"]))
    assert [request.command for request in requests] == commands(vector["decoded"]["request"])
    recorded = bytes.fromhex(vector["response_hex"])
    if not recorded:  # an invalid regular expression makes the agent close the connection
        assert vector["decoded"]["connection_closed_by_agent"]
        return
    conversation = ClientConversation()
    conversation._last_seq = requests[0].seq - 1  # The exchange is an excerpt from a longer conversation
    conversation.send(Command(requests[0].command), requests[0].body)
    first, *records = events_of(conversation, recorded)
    assert isinstance(first, IpcResponse)
    assert first.error == vector["decoded"]["response"][0]["Error"]
    assert all(isinstance(record.record, LogLine) for record in records)
    ours = encode_response(requests[0], error=first.error, body=first.body)
    assert unpack(ours) == unpack(recorded)[: len(unpack(ours))]


@pytest.mark.parametrize("vector", **named(CONVERSATIONS))
def test_a_truncated_conversation_yields_a_prefix_of_its_messages(vector):
    client, agent = (bytes.fromhex(vector[side]) for side in ("client_hex", "agent_hex"))
    requests = requests_in(client)
    for cut in range(len(client)):
        assert requests_in(client[:cut]) == requests[: len(requests_in(client[:cut]))]
    conversation, reader, events = ClientConversation(), RequestReader(), []
    for byte in client:
        reader.receive_data(bytes((byte,)))
        if request := reader.next_request():
            conversation.send(Command(request.command), request.body)
    for byte in agent[:4000]:
        events += events_of(conversation, bytes((byte,)))
    assert events


def test_members_arrive_with_raw_addresses_and_text():
    data = pack({"Error": "", "Seq": 1}, {"Members": [{"Name": "n", "Addr": b"\x7f\0\0\1", "Port": 7946}]})
    conversation = ClientConversation()
    conversation.send(Command.MEMBERS)
    (response,) = events_of(conversation, data)
    assert isinstance(response.body, MemberList)
    assert response.body.members[0].addr == b"\x7f\0\0\1"


def test_text_that_is_not_utf8_round_trips():
    name = b"\xff\x00n".decode("utf-8", "surrogateescape")
    conversation = ClientConversation()
    _, data = conversation.send(Command.MEMBERS_FILTERED, MemberFilter(name=name))
    assert b"\xff\x00n" in data
    assert requests_in(data) == [IpcRequest("members-filtered", 1, MemberFilter(name=name))]


# The rules for which headers are followed by a body (docs/protocol 6.1)


@pytest.mark.parametrize("command", ["members", "leave", "stats"])
def test_commands_without_a_body_are_complete_after_their_header(command):
    assert requests_in(pack({"Command": command, "Seq": 1})) == [IpcRequest(command, 1, None)]


def test_a_command_with_a_body_waits_for_it():
    assert requests_in(pack({"Command": "join", "Seq": 1})) == []
    assert requests_in(pack({"Command": "join", "Seq": 1}, {"Existing": ["a"]})) == [
        IpcRequest("join", 1, JoinRequest(("a",)))
    ]


@pytest.mark.parametrize("header", [{"Command": "bogus", "Seq": 1}, {"command": "members", "Seq": 1}, None])
def test_an_unknown_command_has_no_body(header):
    (request,) = requests_in(pack(header))
    assert request.command == (header or {}).get("Command", "")
    assert request.body is None


def test_a_header_without_seq_reuses_the_previous_one():
    first, second = requests_in(pack({"Command": "stats", "Seq": 9}, {"Command": "stats"}))
    assert (first.seq, second.seq) == (9, 9)


@pytest.mark.parametrize(
    "message",
    [
        {"Command": b"members", "Seq": 1},
        {"Command": "members", "Seq": -1},
        {"Command": "members", "Seq": "1"},
        ["members", 1],
        "members",
        {b"Command": "members"},
    ],
)
def test_an_invalid_request_header_is_a_protocol_error(message):
    with pytest.raises(RemoteProtocolError):
        requests_in(pack(message))


@pytest.mark.parametrize(
    ("command", "zero"),
    [
        ("members", {"Members": []}),
        ("members-filtered", {"Members": []}),
        ("join", {"Num": 0}),
        ("stats", {}),
    ],
)
def test_an_error_response_includes_an_empty_body_if_the_command_has_one(command, zero):
    assert unpack(encode_response(IpcRequest(command, 3, None), error="no")) == [
        {"Error": "no", "Seq": 3},
        zero,
    ]


@pytest.mark.parametrize("error", [AUTHENTICATION_REQUIRED, HANDSHAKE_REQUIRED])
def test_errors_detected_before_dispatch_have_no_body(error):
    data = encode_response(IpcRequest("members", 1, None), error=error)
    assert unpack(data) == [{"Error": error, "Seq": 1}]
    conversation = ClientConversation()
    conversation.send(Command.MEMBERS)
    assert events_of(conversation, data) == [IpcResponse("members", 1, error, None)]


@pytest.mark.parametrize("command", ["get-coordinates", "no-such-command"])
def test_an_unknown_command_is_rejected_without_a_body(command):
    data = encode_response(IpcRequest(command, 4, None), error=UNSUPPORTED_COMMAND)
    assert unpack(data) == [{"Error": "Unsupported command", "Seq": 4}]


@pytest.mark.parametrize("command", ["install-key", "use-key", "remove-key", "list-keys"])
def test_a_failed_key_command_includes_the_empty_body_that_serf_clients_expect(command):
    data = encode_response(IpcRequest(command, 4, None), error="no")
    counts = {"NumNodes": 0, "NumErr": 0, "NumResp": 0}
    assert unpack(data) == [{"Error": "no", "Seq": 4}, {"Messages": {}, "Keys": None, **counts}]


def test_a_coordinate_that_is_not_known_is_all_zero():
    data = encode_response(IpcRequest("get-coordinate", 4, None), body=FoundCoordinate(is_known=False))
    coordinate = {"Adjustment": 0.0, "Error": 0.0, "Height": 0.0, "Vec": None}
    assert unpack(data) == [{"Error": "", "Seq": 4}, {"Coord": coordinate, "Ok": False}]


@pytest.mark.parametrize(
    ("command", "body"),
    [
        ("members", MemberList(())),
        ("join", JoinCount(2)),
        ("stats", Stats({"agent": {"name": "n"}})),
        ("leave", None),
    ],
)
def test_a_response_body_is_sent_where_the_command_has_one(command, body):
    conversation = ClientConversation()
    request = JoinRequest(("a",)) if command == "join" else None
    conversation.send(Command(command), request)
    data = encode_response(IpcRequest(command, 1, request), body=body)
    assert events_of(conversation, data) == [IpcResponse(command, 1, "", body)]


def test_a_missing_or_unexpected_response_body_fails_an_assertion():
    with pytest.raises(AssertionError, match="leave has no response body"):
        encode_response(IpcRequest("leave", 1, None), body=JoinCount(1))
    with pytest.raises(AssertionError, match="join needs a response body"):
        encode_response(IpcRequest("join", 1, None))


def test_a_request_with_the_wrong_body_fails_an_assertion():
    with pytest.raises(AssertionError, match="wrong body for join"):
        ClientConversation().send(Command.JOIN, Auth("x"))
    with pytest.raises(AssertionError, match="wrong body for stats"):
        ClientConversation().send(Command.STATS, Auth("x"))


# Subscriptions


def test_records_belong_to_the_subscription_with_their_number():
    conversation = ClientConversation()
    stream, _ = conversation.send(Command.STREAM, StreamFilter("*"))
    monitor, _ = conversation.send(Command.MONITOR, MonitorLevel("info"))
    joined = StreamEvent("member-join", {"Event": "member-join", "Members": []})
    data = (
        encode_response(IpcRequest("stream", stream, None))
        + encode_response(IpcRequest("monitor", monitor, None))
        + encode_record(monitor, LogLine("line"))
        + encode_record(stream, joined)
    )
    assert events_of(conversation, data)[2:] == [Pushed(monitor, LogLine("line")), Pushed(stream, joined)]


def test_a_record_for_a_rejected_subscription_is_a_protocol_error():
    conversation = ClientConversation()
    conversation.send(Command.MONITOR, MonitorLevel("loud"))
    refused = encode_response(IpcRequest("monitor", 1, None), error="Unknown log level: LOUD")
    events_of(conversation, refused)
    with pytest.raises(RemoteProtocolError, match="response to request 1, which was never sent"):
        events_of(conversation, encode_record(1, LogLine("x")))


@pytest.mark.parametrize("header", [{"Seq": 1}, {"Error": ""}, None, [], {"Error": 1, "Seq": 1}])
def test_an_invalid_response_header_is_a_protocol_error(header):
    conversation = ClientConversation()
    conversation.send(Command.LEAVE)
    with pytest.raises(RemoteProtocolError):
        events_of(conversation, pack(header))


def test_open_requests_are_bounded():
    conversation = ClientConversation()
    for _ in range(MAX_PENDING):
        conversation.send(Command.LEAVE)
    with pytest.raises(AssertionError, match="too many open requests"):
        conversation.send(Command.LEAVE)


# Limits, tested at the limit and just above it


def auth_request(size):
    """Return an auth request whose body has `size` bytes."""
    return pack({"Command": "auth", "Seq": 1}) + pack({"AuthKey": "x" * (size - 12)})


def feed(reader, data):
    found = []
    for start in range(0, len(data), CHUNK_BYTES):
        reader.receive_data(data[start : start + CHUNK_BYTES])
        while (request := reader.next_request()) is not None:
            found.append(request)
    return found


def test_a_request_body_may_be_as_long_as_the_limit():
    data = auth_request(MAX_REQUEST_BYTES)
    assert len(data) - len(pack({"Command": "auth", "Seq": 1})) == MAX_REQUEST_BYTES
    assert len(feed(RequestReader(), data)) == 1
    with pytest.raises(RemoteProtocolError, match=f"longer than {MAX_REQUEST_BYTES} bytes"):
        feed(RequestReader(), auth_request(MAX_REQUEST_BYTES + 1))


def test_unfinished_nested_lists_use_little_memory_before_the_handshake():
    """Each nested list declares 4,096 items, and msgpack would allocate eight bytes for each item."""
    reader = RequestReader()
    tracemalloc.start()
    try:
        reader.receive_data(b"\xdc\x10\x00" * 1000)
        assert reader.next_request() is None
        assert tracemalloc.get_traced_memory()[1] < 500_000
    finally:
        tracemalloc.stop()


def test_the_number_of_lists_and_maps_per_request_is_limited():
    header = pack({"Command": "join", "Seq": 1})
    feed(RequestReader(), header + pack({"Existing": [], "More": [[]] * (MAX_REQUEST_LISTS - 3)}))
    with pytest.raises(RemoteProtocolError, match=f"more than {MAX_REQUEST_LISTS} lists and maps"):
        feed(RequestReader(), header + pack({"Existing": [], "More": [[]] * (MAX_REQUEST_LISTS - 2)}))


def test_a_list_in_a_request_may_have_as_many_items_as_the_limit():
    header = pack({"Command": "join", "Seq": 1})
    (request,) = requests_in(header + pack({"Existing": [""] * MAX_REQUEST_ITEMS}))
    assert len(request.body.existing) == MAX_REQUEST_ITEMS
    with pytest.raises(RemoteProtocolError):
        requests_in(header + pack({"Existing": [""] * (MAX_REQUEST_ITEMS + 1)}))


def test_a_map_in_a_request_may_have_as_many_items_as_the_limit():
    header = pack({"Command": "tags", "Seq": 1})
    tags = {str(n): "" for n in range(MAX_REQUEST_ITEMS)}
    (request,) = requests_in(header + pack({"Tags": tags}))
    assert len(request.body.tags) == MAX_REQUEST_ITEMS
    with pytest.raises(RemoteProtocolError):
        requests_in(header + pack({"Tags": {**tags, "more": ""}}))


def test_a_list_in_a_response_may_have_as_many_items_as_the_limit():
    def members(count):
        conversation = ClientConversation()
        conversation.send(Command.MEMBERS)
        return events_of(conversation, pack({"Error": "", "Seq": 1}, {"Members": [None] * count}))

    assert len(members(MAX_RESPONSE_ITEMS)[0].body.members) == MAX_RESPONSE_ITEMS
    with pytest.raises(RemoteProtocolError):
        members(MAX_RESPONSE_ITEMS + 1)


def test_a_response_may_be_as_long_as_the_limit():
    def log(size):
        conversation = ClientConversation()
        conversation.send(Command.MONITOR, MonitorLevel("info"))
        data = pack({"Error": "", "Seq": 1}, {"Error": "", "Seq": 1}) + pack({"Log": "x" * (size - 10)})
        found = []
        for start in range(0, len(data), CHUNK_BYTES):
            found += events_of(conversation, data[start : start + CHUNK_BYTES])
        return found

    assert len(log(MAX_RESPONSE_BYTES)) == 2
    with pytest.raises(RemoteProtocolError, match=f"longer than {MAX_RESPONSE_BYTES} bytes"):
        log(MAX_RESPONSE_BYTES + 1)


@pytest.mark.parametrize("bomb", [b"\xdd\xff\xff\xff\xff", b"\xdf\xff\xff\xff\xff", b"\x91" * 2000, b"\xc1"])
def test_length_bombs_and_deep_nesting_are_rejected_at_once(bomb):
    with pytest.raises(RemoteProtocolError, match="bytes are not a valid message"):
        requests_in(bomb)


# Arbitrary input

MUTABLE = [bytes.fromhex(v[side]) for v in CONVERSATIONS for side in ("client_hex", "agent_hex")]


@st.composite
def mutated(draw):
    data = bytearray(draw(st.sampled_from(MUTABLE))[:2000])
    for _ in range(draw(st.integers(1, 4))):
        data[draw(st.integers(0, len(data) - 1))] = draw(st.integers(0, 255))
    return bytes(data)


@given(st.binary(max_size=200) | mutated())
def test_both_readers_raise_only_remote_protocol_error(data):
    conversation = ClientConversation()
    conversation.send(Command.HANDSHAKE, Handshake(1))
    conversation.send(Command.MEMBERS)
    for read in (requests_in, lambda bytes_: events_of(conversation, bytes_)):
        with suppress(RemoteProtocolError):
            read(data)
