"""The blocking client of a program that runs next to an agent."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

import gossip
from gossip.ipc.client import Client
from gossip.ipc.query_bodies import SendQuery
from tests.integration.library.harness import TIMEOUT, names
from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    "program", [OURS, pytest.param(SERF, marks=pytest.mark.serf)], ids=["gossip", "serf"]
)
def test_client_lists_changes_queries_and_follows(cluster, program):
    agent = cluster.start(program, "web-1", "-tag=old=1", "-tag=role=web", "-event-handler=query:echo=cat")
    client = gossip.AgentClient(agent.rpc, timeout=TIMEOUT)
    with client.events() as events:
        (me,) = client.members()
        assert (me.name, str(me.address), me.status) == (
            "web-1",
            f"{agent.host}:7946",
            gossip.MemberStatus.ALIVE,
        )
        assert next(events) == gossip.MemberJoined(me)
        client.send_event("deploy", b"v2", coalesce=False)
        sent = next(event.event for event in events if isinstance(event, gossip.UserEventReceived))
        assert (sent.name, sent.payload) == ("deploy", b"v2")
        client.update_tags({"rack": 7}, remove="old")
        member = next(event.member for event in events if "rack" in event.member.tags)
        assert member.tags == {"role": "web", "rack": "7"}
        assert client.query("echo", b"hi\n", tags={"role": "web"}, timeout=3600) == {"web-1": b"hi\n"}
        assert client.query("unanswered", timeout=0.01) == {}
        with pytest.raises(gossip.CommandRefusedError, match="exceeds limit"):
            client.update_tags({"long": "x" * 600})
        agent.signal(signal.SIGKILL)
        with pytest.raises(gossip.AgentUnreachableError, match=agent.rpc):
            list(events)


def test_threads_share_a_client_that_is_configured_like_the_commands(cluster, monkeypatch):
    monkeypatch.setenv("GOSSIP_RPC_AUTH", "secret")
    agent = cluster.start(OURS, "web-1", reply=lambda agent: "agent running" in agent.log.read_text())
    monkeypatch.setenv("GOSSIP_RPC_ADDR", agent.rpc)
    client = gossip.AgentClient(timeout=TIMEOUT)
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(names, [client] * 64)) == [["web-1"]] * 64
    with pytest.raises(gossip.CommandRefusedError, match="Invalid authentication token"):
        gossip.AgentClient(auth="wrong", timeout=TIMEOUT).members()


def test_hung_agent_does_not_hang_the_caller():
    with socket.create_server(("127.0.0.1", 0)) as hung:
        client = gossip.AgentClient(f"127.0.0.1:{hung.getsockname()[1]}", timeout=0.05)
        with pytest.raises(gossip.AgentUnreachableError, match="answer"):
            client.members()


@pytest.mark.parametrize("bad", [{"address": "a:b"}, {"timeout": 0}, {"timeout": None}])
def test_bad_argument_is_rejected_when_the_client_is_created(bad):
    with pytest.raises(gossip.ConfigError):
        gossip.AgentClient(**bad)


def test_oversized_request_gets_an_error_that_names_the_limit(cluster):
    agent = cluster.start(OURS, "web-1")
    client = gossip.AgentClient(agent.rpc, timeout=TIMEOUT)
    for size in (2**16, 20_000_000):  # the larger request does not fit into the sockets' buffers
        for send in (client.send_event, client.query):
            with pytest.raises(gossip.CommandRefusedError, match="longer than 65536 bytes"):
                send("prices", bytes(size))
    with pytest.raises(gossip.CommandRefusedError, match="4096"):
        client.update_tags(remove=map(str, range(5000)))
    assert "longer than 65536 bytes" in agent.run("event", "prices", "x" * 100_000).stderr


def test_handlers_response_arrives_whole_or_is_rejected_in_the_log(cluster):
    handler = "-event-handler=query=seq $SERF_QUERY_NAME"
    responder = cluster.start(OURS, "web-1", "--query-response-size-limit=60000", handler)
    sender = cluster.start(OURS, "web-2")
    assert sender.run("join", responder.host).returncode == 0
    eventually(lambda: "web-2" in responder.members(), TIMEOUT, "the join")
    client = gossip.AgentClient(sender.rpc, timeout=TIMEOUT)
    printed = b"".join(b"%d\n" % number for number in range(1, 11_801))  # 59,694 bytes
    assert client.query("11800", nodes=["web-1"], timeout=TIMEOUT) == {"web-1": printed}
    with Client(sender.rpc) as connection:
        connection.query(SendQuery("50000", timeout_ns=3600 * 10**9))
        eventually(lambda: "exceeds limit of 60000" in responder.log.read_text(), TIMEOUT, "the rejection")
