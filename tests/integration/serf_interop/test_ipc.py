"""Runs the same IPC client against our agent and against Serf. Both must respond the same way."""

from __future__ import annotations

import subprocess

import pytest

from gossip.ipc.bodies import Member, MemberList, StreamEvent
from gossip.ipc.client import Client, CommandRefusedError, KeyChangeError
from gossip.ipc.protocol import Command, IpcRequest, encode_record, encode_response
from gossip.ipc.query_bodies import QueryRecord, SendQuery
from tests.integration.ipc.scripted_agent import scripted_agent, with_handshake
from tests.support.agents import OURS, SERF, Agents

PROGRAMS = [pytest.param(OURS, id="ours"), pytest.param(SERF, id="serf", marks=pytest.mark.serf)]
BOTH = pytest.mark.parametrize("program", PROGRAMS)
MILLISECOND = 1_000_000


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


@BOTH
def test_one_connection_handles_many_queries(cluster: Agents, program: tuple[str, ...]) -> None:
    with Client(cluster.start(program, "c1").rpc) as client:
        for number in range(300):
            list(client.query(SendQuery(f"q{number}", timeout_ns=10 * MILLISECOND)))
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


@BOTH
def test_error_messages_match_serf(cluster: Agents, program: tuple[str, ...]) -> None:
    with Client(cluster.start(program, "c1", "-encrypt=AAECAwQFBgcICQoLDA0ODw==").rpc) as client:
        with pytest.raises(CommandRefusedError, match=r"^Encoded length of tags exceeds limit of 512 bytes$"):
            client.change_tags({"a": "b" * 600})
        for command, reason in (
            (Command.INSTALL_KEY, "key size must be 16, 24 or 32 bytes"),
            (Command.USE_KEY, "Requested key is not in the keyring"),
        ):
            with pytest.raises(KeyChangeError, match=r"^1/1 nodes reported failure$") as caught:
                client.change_key(command, "")
            assert caught.value.report.messages == {"c1": reason}
        assert client.change_key(Command.REMOVE_KEY, "").num_resp == 1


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
