"""Inbound TCP streams: pings, push/pull, user messages, and resource limits."""

import json
import logging
import threading
from contextlib import AsyncExitStack, suppress

import pytest
import trio

from gossip.agent.node import streams as streams_module
from gossip.agent.node.envelope import Envelope
from gossip.agent.node.streams import MAX_STREAMS_PER_SOURCE
from gossip.agent.node.transport import connect
from gossip.serf import local_state
from gossip.serf.anti_entropy import read_state
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.keyring import Keyring
from gossip.wire.messages import Ack, ErrorMessage, MemberState, NodeState, Ping, PushPull
from gossip.wire.serf_codec import encode_serf
from gossip.wire.stream import StreamReader
from tests.integration.agent.harness import eventually, join, running, statuses, where
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT

VECTORS = ROOT / "tests" / "vectors"
PLAIN = Envelope(compress=False, keyring=None)


async def exchange(agent, data, *, eof=True, keyring=None):
    """Send `data` over a new stream and return the reply, or None."""
    reader = StreamReader(encryption=keyring)
    with trio.fail_after(TIMEOUT), suppress(trio.BrokenResourceError):
        async with await connect(where(agent)) as stream:
            await stream.send_all(data)
            if eof:
                await stream.send_eof()
            received = b""
            async for chunk in stream:
                received += chunk
            if received:
                reader.receive_data(received)
                reader.receive_eof()
                return reader.next_event()
    return None


def row(name, versions=b"\x01\x05\x02\x02\x05\x05"):
    return NodeState(name, b"\x7f\x01\x0b\xfe", 9, b"", 1, MemberState.ALIVE, versions)


async def test_a_ping_over_a_stream_is_answered():
    async with running("a", "127.1.11.1") as a:
        assert await exchange(a, encode(Ping(7, "a"))) == Ack(7)
        assert await exchange(a, encode(Ping(8))) == Ack(8)


async def test_ping_for_another_member_is_not_acked():
    async with running("a", "127.1.11.2") as a:
        assert await exchange(a, encode(Ping(7, "b"))) is None


async def test_a_push_pull_is_answered_with_our_state_before_theirs_is_merged():
    async with running("a", "127.1.11.3") as a:
        reply = await exchange(a, encode_push_pull(PushPull(True, (row("x"),), b"")))
        assert isinstance(reply, PushPull)
        assert ([node.name for node in reply.nodes], reply.join) == (["a"], True)
        await eventually(lambda: "x" in statuses(a), "x to be merged")


async def test_push_pull_with_incompatible_versions_is_answered_but_not_merged(caplog):
    async with running("a", "127.1.11.4") as a:
        reply = await exchange(
            a, encode_push_pull(PushPull(True, (row("x", b"\x01\x05\x09\x02\x05\x05"),), b""))
        )
        assert isinstance(reply, PushPull)
        await eventually(lambda: bool(violations(caplog)), "a complaint")
        assert statuses(a) == {"a": "alive"}


async def test_user_message_over_a_stream_is_accepted_without_a_reply():
    async with running("a", "127.1.11.5") as a:
        event = b"\x03\x84\xa5LTime2\xa4Name\xa9tcp-event\xa7Payload\xa3xyz\xa2CC\xc2"
        assert await exchange(a, b"\x08\x81\xaaUserMsgLen" + bytes((len(event),)) + event) is None
        await eventually(lambda: a.driver.node.stats()["event_time"] == "51", "the event")


async def test_malformed_user_message_is_logged(caplog):
    async with running("a", "127.1.11.6") as a:
        await exchange(a, b"\x08\x81\xaaUserMsgLen\x02\x03\xc1")
        await eventually(lambda: bool(violations(caplog)), "a complaint")


@pytest.mark.parametrize("opening", [Ack(1), ErrorMessage("no")])
async def test_stream_cannot_start_with_a_reply(caplog, opening):
    async with running("a", "127.1.11.7") as a:
        assert await exchange(a, encode(opening)) is None
        await eventually(lambda: "cannot start a stream" in violations(caplog)[0], "a complaint")


async def test_empty_stream_is_not_a_protocol_violation(caplog):
    async with running("a", "127.1.11.8") as a:
        assert await exchange(a, b"") is None
    assert not violations(caplog)


async def test_invalid_data_gets_an_error_reply():
    async with running("a", "127.1.11.9") as a:
        reply = await exchange(a, b"\x06\xc1")
        assert isinstance(reply, ErrorMessage)


async def test_one_sided_encryption_is_reported():
    keyring = Keyring([bytes(16)])
    async with running("a", "127.1.11.10", encrypt_key="AAAAAAAAAAAAAAAAAAAAAA==") as a:
        reply = await exchange(a, encode(Ping(7, "a")), keyring=keyring)
        assert reply == ErrorMessage("Encryption is configured but remote state is not encrypted")
        sealed = Envelope(compress=False, keyring=keyring).stream(encode(Ping(7, "a")), reply=False)
        assert await exchange(a, sealed, keyring=keyring) == Ack(7)
    async with running("b", "127.1.11.11") as b:
        reply = await exchange(b, sealed)
        assert reply == ErrorMessage("Remote state is encrypted and encryption is not configured")


async def test_oversized_state_is_not_sent_and_does_not_crash(monkeypatch, caplog):
    keyring = Keyring([bytes(16)])
    settings = {"encrypt_key": "AAAAAAAAAAAAAAAAAAAAAA=="}
    sealed = Envelope(compress=False, keyring=keyring).stream(
        encode_push_pull(PushPull(True, (), b"")), reply=False
    )
    async with running("a", "127.1.11.18", **settings) as a, running("b", "127.1.11.19", **settings) as b:
        monkeypatch.setattr("gossip.wire.stream.MAX_FRAME_BYTES", len(sealed))
        assert await exchange(a, sealed, keyring=keyring) is None
        assert "cannot send a frame" in violations(caplog)[0]
        assert "Failed to join" in (await b.driver.join([str(where(a))])).errors[0]


@pytest.mark.usefixtures("short_stream_timeout")
async def test_stream_has_an_overall_deadline():
    async with running("a", "127.1.11.12") as a, await connect(where(a)) as stream:
        with trio.fail_after(TIMEOUT):
            assert await stream.receive_some(1) == b""


async def connected(stack, agent, source=None):
    """Return a connection to `agent`, from the address `source` if given."""
    sock = trio.socket.socket()
    await sock.bind((source or "127.1.11.200", 0))
    await sock.connect((where(agent).host, where(agent).port))
    return await stack.enter_async_context(trio.SocketStream(sock))


async def is_open(stream):
    """Return whether the agent still answers a ping on `stream`, which must be unused."""
    with trio.fail_after(TIMEOUT), suppress(trio.BrokenResourceError):
        await stream.send_all(encode(Ping(7, "a")))
        return bool(await stream.receive_some(1))
    return False


@pytest.mark.parametrize("extra", [0, 1])
async def test_source_over_its_stream_limit_loses_its_oldest_stream(monkeypatch, extra):
    monkeypatch.setattr(streams_module, "MAX_STREAMS_PER_SOURCE", 4)
    async with running("a", "127.1.11.13", profile="lan") as a, AsyncExitStack() as stack:
        held = []
        places = a.driver.streams.places
        for number in range(1, 5 + extra):
            held.append(await connected(stack, a))
            await eventually(lambda number=number: len(places) == min(number, 4), "the streams")
        await eventually(lambda: places.evicted == extra, "the oldest to be closed")
        assert await is_open(held[0]) is not bool(extra)
        assert await is_open(held[1])


async def test_source_with_the_most_streams_is_evicted_first(monkeypatch):
    monkeypatch.setattr(streams_module, "MAX_INCOMING_STREAMS", 6)
    async with running("a", "127.1.11.20", profile="lan") as a, AsyncExitStack() as stack:
        places = a.driver.streams.places
        lone = await connected(stack, a, "127.1.11.201")
        await eventually(lambda: len(places) == 1, "one stream")
        for _ in range(20):
            await connected(stack, a, "127.1.11.202")
        await eventually(lambda: places.evicted == 15, "the greedy one to lose its own")
        assert await exchange(a, encode(Ping(7, "a"))) == Ack(7)
        assert await is_open(lone)


async def test_many_idle_connections_do_not_block_a_join():
    async with running("a", "127.1.11.21", profile="lan") as a, AsyncExitStack() as stack:
        for _ in range(250):
            await connected(stack, a, "127.1.11.203")
        async with running("b", "127.1.11.22", profile="lan") as b:
            await join(b, a)
        assert len(a.driver.streams.places) <= MAX_STREAMS_PER_SOURCE + 1


async def test_sixty_four_joins_from_one_address_at_once_all_succeed():
    state = encode_push_pull(PushPull(True, (row("x"),), b""))
    replies = []
    async with running("a", "127.1.11.23") as a, trio.open_nursery() as nursery:

        async def join_from_the_same_address():
            replies.append(await exchange(a, state))

        for _ in range(64):
            nursery.start_soon(join_from_the_same_address)
    assert [type(reply) for reply in replies] == [PushPull] * 64


OPENING = b"\x06" + b"\x83\xa5Nodes\x00\xacUserStateLen\xcd\xff\xff\xa4Join\xc2"


@pytest.mark.parametrize("extra", [0, 1])
async def test_buffered_bytes_per_source_are_limited(monkeypatch, caplog, extra):
    monkeypatch.setattr(streams_module, "MAX_HELD_BYTES_PER_SOURCE", 1000)
    async with running("a", "127.1.11.14", profile="lan") as a, AsyncExitStack() as stack:
        for size in (500, 500 + extra):
            stream = await connected(stack, a)
            await stream.send_all(OPENING + bytes(size - len(OPENING)))
        expected = 1000 if not extra else 500
        await eventually(lambda: a.driver.streams.places.held == expected, "the bytes to be counted")
        await eventually(lambda: bool(violations(caplog)) is bool(extra), "a complaint")


async def test_source_with_the_most_bytes_is_evicted_first(monkeypatch):
    monkeypatch.setattr(streams_module, "MAX_HELD_BYTES", 1000)
    async with running("a", "127.1.11.24", profile="lan") as a, AsyncExitStack() as stack:
        places = a.driver.streams.places
        hog = await connected(stack, a, "127.1.11.204")
        await hog.send_all(OPENING + bytes(900 - len(OPENING)))
        await eventually(lambda: places.held == 900, "the bytes to be counted")
        other = await connected(stack, a, "127.1.11.205")
        await other.send_all(OPENING + bytes(400 - len(OPENING)))
        await eventually(lambda: places.held == 400, "the hog to be closed")
        assert not await is_open(hog)
        assert len(places) == 1


async def test_rows_are_charged_by_memory_use_not_wire_size(monkeypatch):
    async with running("a", "127.1.11.25", profile="lan") as a, AsyncExitStack() as stack:
        stream = await connected(stack, a)
        whole = encode_push_pull(PushPull(False, (row("x"),) * 51, b""))
        data = whole[: -len(encode_push_pull(PushPull(False, (row("x"),), b"")))]
        await stream.send_all(data)
        expected = len(data) + 49 * streams_module.ROW_BYTES
        await eventually(lambda: a.driver.streams.places.held == expected, "the rows to be counted")


async def test_unread_replies_are_limited(monkeypatch, caplog):
    monkeypatch.setattr(streams_module, "MAX_HELD_BYTES_PER_SOURCE", 600)
    state = encode_push_pull(PushPull(True, (row("x"),), b""))
    async with running("a", "127.1.11.26", tags={"t": "x" * 480}, disable_compression=True) as a:
        assert await exchange(a, state) is None
        await eventually(lambda: "unfinished connections" in violations(caplog)[0], "a complaint")
        assert a.driver.streams.places.held == 0


async def test_large_states_are_handled_outside_of_the_event_loop(monkeypatch):
    threads = []
    original = trio.to_thread.run_sync

    async def run_sync(work, *args):
        threads.append(work)
        return await original(work, *args)

    monkeypatch.setattr(streams_module.trio.to_thread, "run_sync", run_sync)
    monkeypatch.setattr(streams_module, "INLINE_BYTES", 10)
    wan = {"profile": "wan"}  # states are compressed
    async with running("a", "127.1.11.15", **wan) as a, running("b", "127.1.11.16", **wan) as b:
        await join(b, a)
        await eventually(lambda: len(statuses(a)) == 2, "two members")
    assert len(threads) >= 4  # both sides, sealing and reading


@pytest.mark.parametrize("name", ["tcp_streams.json", "tcp_probe_replies.json"])
@pytest.mark.usefixtures("restrict_destinations")
async def test_recorded_serf_streams_get_the_same_kind_of_reply(name):
    recorded = json.loads((VECTORS / name).read_text())
    async with running("d1", "127.1.11.17") as a:
        for vector in recorded:
            request = bytes.fromhex(vector.get("request_hex") or vector["hex"])
            if request[:1] == b"\x0a" or "aes" in vector["name"]:
                continue  # encrypted with keys of their own: see the vectors' own tests
            reply = await exchange(a, request, eof=False)
            expected = bytes.fromhex(vector["reply_hex"])
            if not expected:
                assert reply is None or isinstance(reply, ErrorMessage), vector["name"]
            elif expected[0] == 2:
                assert isinstance(reply, Ack | None), vector["name"]
            elif expected[0] == 6:
                assert isinstance(reply, PushPull), vector["name"]
        assert await exchange(a, encode(Ping(7, "d1"))) == Ack(7)


def violations(caplog):
    return [record.reason for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize(
    ("events", "profile", "in_a_thread"), [(1, "lan", False), (200, "lan", True), (1, "wan", True)]
)
async def test_local_state_is_encoded_in_a_thread_only_if_large_or_compressed(
    monkeypatch, events, profile, in_a_thread
):
    threads = []

    def encode_and_tell(state):
        threads.append(threading.current_thread())
        return encode_serf(state)

    monkeypatch.setattr(local_state, "encode_serf", encode_and_tell)
    async with running("a", "127.1.11.206", profile=profile) as a:
        for number in range(events):
            a.driver.apply(
                lambda node, now, n=number: node.user_event(f"event {n}", bytes(200), coalesce=False, now=now)
            )
        reply = await exchange(a, encode_push_pull(PushPull(False, (row("x"),), b"")))
    assert len(read_state(reply.user_state).events) == events
    assert [thread is not threading.main_thread() for thread in threads] == [in_a_thread]
