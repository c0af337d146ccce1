"""Runs the same IPC client against our agent and against Serf. Both must respond the same way."""

from __future__ import annotations

import subprocess

import pytest

from gossip.ipc.bodies import Member, MemberList, StreamEvent
from gossip.ipc.client import Client
from gossip.ipc.protocol import IpcRequest, encode_record, encode_response
from gossip.ipc.query_bodies import QueryRecord, SendQuery
from tests.integration.ipc.scripted_agent import scripted_agent, with_handshake
from tests.support.agents import OURS, SERF, Agents

PROGRAMS = [pytest.param(OURS, id="ours"), pytest.param(SERF, id="serf", marks=pytest.mark.serf)]
BOTH = pytest.mark.parametrize("program", PROGRAMS)
MILLISECOND = 1_000_000

pytestmark = pytest.mark.system


def events_until(client: Client, name: str) -> list[tuple[object, object]]:
    """Return the (name, payload) of each streamed user event, up to the first one called `name`."""
    found: list[tuple[object, object]] = []
    for pushed in client.records():
        assert isinstance(pushed.record, StreamEvent)
        event = pushed.record.fields
        found.append((event["Name"], event["Payload"]))
        if event["Name"] == name:
            return found
    raise AssertionError("the agent closed the connection")


def member(name: str) -> Member:
    return Member(name, b"\x7f\0\0\1", 7946, {}, "alive", 1, 5, 2, 2, 5, 4)


def test_one_connection_handles_many_queries(cluster: Agents) -> None:
    with Client(cluster.start(OURS, "c1").rpc) as client:
        for number in range(300):
            list(client.query(SendQuery(f"q{number}", timeout_ns=MILLISECOND)))
        assert client.members()


@BOTH
def test_rapid_events_are_coalesced_on_a_stream(cluster: Agents, program: tuple[str, ...]) -> None:
    agent = cluster.start(program, "c1")
    with Client(agent.rpc) as client, Client(agent.rpc) as sender:
        client.stream("user")
        for number in range(4):
            sender.send_event("deploy", b"%d" % number)
        assert events_until(client, "deploy") == [("deploy", b"3")]
        sender.send_event("at once", b"4", coalesce=False)
        assert events_until(client, "at once") == [("at once", b"4")]


@pytest.mark.serf
def test_role_flag_overrides_the_role_tag_filter(cluster: Agents) -> None:
    agent = cluster.start(OURS, "c1", "-tag=role=b")
    for client in (OURS, SERF):
        assert "c1" in agent.run("members", "-tag", "role=a", "-role=b", client=client).stdout


ACKS = {
    "a member does not answer": ["c1"],
    "all answer": ["c1", "c2"],
    "one answers twice": ["c1", "c1"],
    "more answer than are alive": ["c1", "c2", "c3"],
    "a stranger answers, and one twice": ["c1", "c2", "c2", "c3"],
}


@pytest.mark.serf
@pytest.mark.parametrize("acks", ACKS.values(), ids=ACKS)
def test_reachability_prints_what_serf_prints(acks: list[str]) -> None:
    def answer(request: IpcRequest) -> bytes:
        if request.command == "members":
            members = (member("c1"), member("c2"), member("c3")._replace(status="failed"))
            return encode_response(request, body=MemberList(members))
        records = [*(QueryRecord("ack", name) for name in acks), QueryRecord("done")]
        return encode_response(request) + b"".join(encode_record(request.seq, each) for each in records)

    done = []
    for program in (OURS, SERF):
        with scripted_agent(with_handshake(answer)) as address:
            words = [*program, "reachability", f"-rpc-addr={address}"]
            done.append(subprocess.run(words, capture_output=True, text=True, timeout=30, check=False))
    assert (done[0].stdout, done[0].stderr, done[0].returncode) == (
        done[1].stdout,
        done[1].stderr,
        done[1].returncode,
    )
