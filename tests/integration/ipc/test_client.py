"""Tests of the blocking IPC client, against a scripted agent on a real socket."""

import socket
from struct import pack
from threading import Thread

import pytest

from gossip.errors import ConfigError, RemoteProtocolError
from gossip.ipc import client as client_module
from gossip.ipc.bodies import (
    Auth,
    ForceLeave,
    Handshake,
    JoinCount,
    JoinRequest,
    LogLine,
    Member,
    MemberFilter,
    MemberList,
    MonitorLevel,
    Stats,
    StopRequest,
    StreamFilter,
    TagChange,
)
from gossip.ipc.client import (
    MAX_EARLY_RECORDS,
    AgentClosedError,
    AgentUnreachableError,
    Client,
    CommandRefusedError,
    Timeouts,
)
from gossip.ipc.protocol import IpcRequest, encode_record, encode_response
from gossip.ipc.query_bodies import QueryRecord, SendQuery
from gossip.wire.object_reader import CHUNK_BYTES
from tests.integration.ipc.scripted_agent import (
    GARBAGE,
    HOST,
    FinalResponse,
    respond_once,
    scripted_agent,
    with_handshake,
)

MEMBER = Member("n", b"\x7f\0\0\1", 7946, {"role": "web"}, "alive", 1, 5, 2, 2, 5, 5)
BODIES = {
    "members": MemberList((MEMBER,)),
    "members-filtered": MemberList((MEMBER,)),
    "join": JoinCount(2),
    "stats": Stats({"agent": {"name": "n"}}),
}


def accepting(requests):
    """Return a script that responds successfully to every request and appends it to `requests`."""

    def answer(request):
        requests.append(request)
        return encode_response(request, body=BODIES.get(request.command))

    return answer


@pytest.mark.parametrize(
    ("call", "result", "request_"),
    [
        (Client.members, (MEMBER,), ("members", None)),
        (
            lambda c: c.members_filtered(name="n", status="alive", tags={"role": "w.*"}),
            (MEMBER,),
            ("members-filtered", MemberFilter("n", "alive", {"role": "w.*"})),
        ),
        (Client.stats, {"agent": {"name": "n"}}, ("stats", None)),
        (lambda c: c.join(["a", "b:1"], replay=True), 2, ("join", JoinRequest(("a", "b:1"), True))),
        (Client.leave, None, ("leave", None)),
        (lambda c: c.force_leave("n", prune=True), None, ("force-leave", ForceLeave("n", True))),
        (lambda c: c.change_tags({"a": "b"}, delete=["c"]), None, ("tags", TagChange({"a": "b"}, ("c",)))),
        (lambda c: c.stream("user"), 2, ("stream", StreamFilter("user"))),
        (lambda c: c.monitor("debug"), 2, ("monitor", MonitorLevel("debug"))),
        (lambda c: c.stop(7), None, ("stop", StopRequest(7))),
    ],
)
def test_each_method_sends_one_request_after_the_handshake(call, result, request_):
    requests = []
    with scripted_agent(accepting(requests)) as address, Client(address) as client:
        assert call(client) == result
        assert client.address == address
    assert requests == [IpcRequest("handshake", 1, Handshake(1)), IpcRequest(request_[0], 2, request_[1])]


def test_auth_is_sent_directly_after_the_handshake():
    requests = []
    with scripted_agent(accepting(requests)) as address, Client(address, auth_key="secret") as client:
        client.stats()
    assert requests[1] == IpcRequest("auth", 2, Auth("secret"))


def test_an_agent_is_reached_through_a_unix_socket(tmp_path):
    with scripted_agent(accepting([]), path=tmp_path / "s") as address, Client(address) as client:
        assert client.members() == (MEMBER,)


def test_an_agent_is_reached_by_name():
    with scripted_agent(accepting([])) as address:
        port = address.rpartition(":")[2]
        resolved = {info[4][0] for info in socket.getaddrinfo("localhost", 1, type=socket.SOCK_STREAM)}
        assert resolved  # localhost must resolve for the next check to be meaningful
        with pytest.raises(AgentUnreachableError, match=f"localhost:{port}: connection refused"):
            Client(f"localhost:{port}")  # the agent listens at another address
        Client(address).close()


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        (f"{HOST}:1", "connection refused"),
        ("unix:/nowhere/at/all", "no such file or directory"),
        ("unix:/" + "x" * 200, "path too long"),
        ("a..b:1", "label"),
    ],
)
def test_a_connection_failure_reports_the_address_and_the_reason(address, reason):
    with pytest.raises(AgentUnreachableError) as caught:
        Client(address)
    text = str(caught.value)
    assert text.startswith(f"cannot reach an agent at {address.removeprefix('unix:')}: ")
    assert reason in text
    assert text.isprintable()


def test_a_malformed_address_is_a_config_error():
    with pytest.raises(ConfigError, match="agent address 'x:y' is not"):
        Client("x:y")


def test_a_connect_timeout_means_the_agent_is_unreachable():
    with socket.socket() as listener:
        listener.bind((HOST, 0))
        listener.listen(0)
        port = listener.getsockname()[1]
        fillers = [socket.socket() for _ in range(4)]  # more than the backlog holds
        for filler in fillers:
            filler.setblocking(False)
            filler.connect_ex((HOST, port))
        with pytest.raises(AgentUnreachableError, match=r"no answer in 0\.2 s"):
            Client(f"{HOST}:{port}", timeouts=Timeouts(connect=0.2))
        for filler in fillers:
            filler.close()


def test_a_response_timeout_means_the_agent_is_unreachable():
    with (
        scripted_agent(lambda _request: b"") as address,
        pytest.raises(AgentUnreachableError, match=f"agent at {address} does not answer"),
    ):
        Client(address, timeouts=Timeouts(answer=0.1))


def test_notes_have_the_timeout_of_requests_that_involve_the_cluster():
    with (
        scripted_agent(with_handshake(lambda _request: b"")) as address,
        Client(address, timeouts=Timeouts(answer=None, cluster=0.01)) as client,
        pytest.raises(AgentUnreachableError, match="does not answer"),
    ):
        client.notes()


def test_the_response_timeout_is_not_reset_by_incoming_data():
    records = encode_record(2, LogLine("x"))

    def chatter(request):
        return encode_response(request) + (records * 10_000 if request.command == "monitor" else b"")

    def silent_stop(request):
        return b"" if request.command == "stop" else chatter(request)

    with (
        scripted_agent(silent_stop) as address,
        Client(address, timeouts=Timeouts(answer=0.2)) as client,
    ):
        subscription = client.monitor()
        with pytest.raises(AgentUnreachableError, match="does not answer"):
            client.stop(subscription)


def test_an_expired_deadline_fails_immediately():
    with (
        scripted_agent(accepting([])) as address,
        pytest.raises(AgentUnreachableError, match="does not answer"),
    ):
        Client(address, timeouts=Timeouts(answer=-1.0))


def test_a_failed_write_raises_agent_unreachable():
    with scripted_agent(accepting([])) as address, Client(address) as client:
        client._socket.shutdown(socket.SHUT_WR)
        with pytest.raises(AgentUnreachableError, match=f"lost the agent at {address}: broken pipe"):
            client.stats()


def test_a_closed_connection_raises_agent_closed():
    with (
        scripted_agent(lambda _request: None) as address,
        pytest.raises(AgentClosedError, match="closed the conn"),
    ):
        Client(address)


def test_a_connection_reset_is_reported_with_its_reason():
    def reset():
        connection, _ = listener.accept()
        connection.recv(1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, pack("ii", 1, 0))
        connection.close()

    with socket.socket() as listener:
        listener.bind((HOST, 0))
        listener.listen()
        thread = Thread(target=reset)
        thread.start()
        with pytest.raises(AgentUnreachableError, match=r"lost the agent at .*: connection reset by peer"):
            Client(f"{HOST}:{listener.getsockname()[1]}")
        thread.join(10)


def test_an_invalid_regular_expression_is_distinguished_from_a_stopped_agent():
    hang_up = with_handshake(lambda _request: None)
    refused = pytest.raises(CommandRefusedError, match="as it does when a regular expression is invalid")
    with scripted_agent(hang_up) as address, Client(address) as client, refused:
        client.members_filtered(name="(")
    with scripted_agent(hang_up) as address, Client(address) as client, pytest.raises(AgentClosedError):
        client.members_filtered()


def test_an_error_response_carries_the_agents_message_and_keeps_the_connection_usable():
    def refuse_once(request):
        if request.seq == 2:
            return encode_response(request, error="1 error occurred:\n\t* no\n\n")
        return encode_response(request, body=BODIES[request.command])

    with scripted_agent(with_handshake(refuse_once)) as address, Client(address) as client:
        with pytest.raises(CommandRefusedError, match="1 error occurred:\n\t"):
            client.join(["x"])
        assert client.members() == (MEMBER,)


@pytest.mark.parametrize("data", [*GARBAGE, encode_response(IpcRequest("handshake", 99, None)), b"\x80"])
def test_a_server_that_speaks_another_protocol_is_rejected(data):
    with scripted_agent(respond_once(data)) as address, pytest.raises(RemoteProtocolError):
        Client(address)


def test_records_come_in_order_and_end_with_the_connection():
    def answer(request):
        tail = encode_record(2, LogLine("b")) + encode_record(2, LogLine("c"))
        return (
            FinalResponse(encode_response(request) + tail)
            if request.command == "monitor"
            else encode_response(request)
        )

    with scripted_agent(answer) as address, Client(address) as client:
        assert client.monitor() == 2
        assert [pushed.record.log for pushed in client.records()] == ["b", "c"]


def test_a_record_longer_than_one_read_is_reassembled():
    line = "x" * 3 * CHUNK_BYTES

    def answer(request):
        tail = encode_record(2, LogLine(line)) if request.command == "monitor" else b""
        return encode_response(request) + tail

    with scripted_agent(answer) as address, Client(address) as client:
        client.monitor()
        assert next(client.records()).record == LogLine(line)


def test_records_that_arrive_before_a_response_are_kept():
    def answer(request):
        if request.command == "stream":
            return encode_record(2, LogLine("early")) + encode_response(request)
        return encode_response(request)

    with scripted_agent(answer) as address, Client(address) as client:
        client.monitor()
        client.stream()
        assert next(client.records()).record == LogLine("early")


@pytest.mark.parametrize("count", [MAX_EARLY_RECORDS, MAX_EARLY_RECORDS + 1])
def test_records_buffered_while_awaiting_a_response_are_limited_in_number(count):
    def answer(request):
        if request.command == "stream":
            records = b"".join(encode_record(2, LogLine(str(n))) for n in range(count))
            return records + encode_response(request)
        return encode_response(request)

    with scripted_agent(answer) as address, Client(address) as client:
        client.monitor()
        client.stream()
        assert next(client.records()).record == LogLine(str(count - MAX_EARLY_RECORDS))


def test_records_buffered_while_awaiting_a_response_are_limited_in_total_size(monkeypatch):
    monkeypatch.setattr(client_module, "MAX_EARLY_BYTES", 5 * CHUNK_BYTES)

    def answer(request):
        if request.command == "stream":
            records = b"".join(encode_record(2, LogLine(str(n) * CHUNK_BYTES)) for n in range(10))
            return records + encode_response(request)
        return encode_response(request)

    with scripted_agent(answer) as address, Client(address) as client:
        client.monitor()
        client.stream()
        assert int(next(client.records()).record.log[0]) in (4, 5)  # depends on how the reads were chunked


def test_endless_query_responses_raise_an_error_at_the_size_limit(monkeypatch):
    monkeypatch.setattr(client_module, "MAX_QUERY_BYTES", 1000)

    def answer(request):
        records = encode_record(request.seq, QueryRecord("ack", "n1")) * 100 if request.seq > 1 else b""
        return encode_response(request) + records

    refused = pytest.raises(RemoteProtocolError, match="responses to a query exceed 1000 bytes")
    with scripted_agent(answer) as address, Client(address) as client, refused:
        list(client.query(SendQuery("q")))


def test_empty_records_at_the_end_of_a_query_are_no_responses():
    def answer(request):
        records = [QueryRecord("response", "n1"), QueryRecord("response", ""), QueryRecord("done", "")]
        pushed = b"".join(encode_record(request.seq, record) for record in records)
        return encode_response(request) + (pushed if request.seq > 1 else b"")

    with scripted_agent(answer) as address, Client(address) as client:
        assert [record.origin for record in client.query(SendQuery("q"))] == ["n1"]


def test_an_unexpected_response_is_a_protocol_error():
    def answer(request):
        return encode_response(request) if request.seq < 3 else b""

    with scripted_agent(answer) as address, Client(address, timeouts=Timeouts(answer=5.0)) as client:
        client.monitor()
        seq, _ = client._conversation.send("leave")
        client._conversation.receive_data(encode_response(IpcRequest("leave", seq, None)))
        with pytest.raises(RemoteProtocolError, match="unexpected response to request 3"):
            next(client.records())
        other, _ = client._conversation.send("leave")
        client._conversation.send("leave")
        client._conversation.receive_data(encode_response(IpcRequest("leave", other, None)))
        with pytest.raises(RemoteProtocolError, match="unexpected response to request 4"):
            client.stop(2)
