"""Replayed ciphertext only increments a counter in a real agent."""

import socket

import trio

from gossip.agent.node.transport import connect
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, MemberState, NodeState, PushPull
from tests.integration.agent.harness import declare_failed, eventually, running, statuses, where

KEY = "AAECAwQFBgcICQoLDA0ODw=="
ADDR = socket.inet_aton("127.1.81.99")


async def test_replayed_packet_is_counted_and_ignored():
    async with running("a", "127.1.81.1", encrypt_key=KEY) as a:
        alive = Alive(1, "ghost", ADDR, 7946, b"", PROTOCOL_VERSIONS)
        datagram = a.driver.envelope.packet([encode(alive)], crc=False)
        heard = []
        receive = a.driver.node.receive_packet
        a.driver.node.receive_packet = lambda *args: (heard.append(args), receive(*args))
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            for _ in range(3):
                await sender.sendto(datagram, (where(a).host, where(a).port))
        await eventually(lambda: a.driver.envelope.refusals.replayed == 2, "both copies to be counted")
        assert len(heard) == 1
        assert "ghost" in statuses(a)


async def test_replayed_state_is_counted_and_not_merged():
    async with running("a", "127.1.81.2", encrypt_key=KEY) as a:
        row = NodeState("ghost", ADDR, 7946, b"", 1, MemberState.ALIVE, PROTOCOL_VERSIONS)
        data = a.driver.envelope.stream(encode_push_pull(PushPull(True, (row,), b"")), reply=False)

        async def send() -> None:
            async with await connect(where(a)) as stream:
                await stream.send_all(data)
                while await stream.receive_some(65536):
                    pass

        await send()
        assert "ghost" in statuses(a)
        declare_failed(a, "ghost")
        a.driver.apply(lambda node, now: node.force_leave("ghost", prune=True, now=now))
        await eventually(lambda: "ghost" not in statuses(a), "the member to be erased")
        await send()
        await eventually(lambda: a.driver.envelope.refusals.replayed == 1, "the copy to be counted")
        assert "ghost" not in statuses(a)
