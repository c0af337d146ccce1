"""Replays datagrams that were sent to a real Serf agent, and checks that this node replies the same way."""

import json
from random import Random

import pytest

from gossip.errors import RemoteProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.swim.config import SwimConfig
from gossip.swim.effects import SendPacket
from gossip.wire.address import Address, pack_address, unpack_address
from gossip.wire.codec import decode
from gossip.wire.messages import Ack, Alive, PacketMessage, Ping
from gossip.wire.packet import unseal
from tests.support.paths import ROOT

VECTORS = ROOT / "tests" / "vectors" / "udp_probe_replies.json"
AGENT = "127.0.0.31"
PROBER = Address("127.0.0.77", 7946)
ANSWERS_TO_QUERIES = (
    "udp-query (expect ack+response)",
    "udp-query-listkeys",
)
"""Queries that the node passes to the agent, which has the event handlers and the keys."""
LEAVE_BROADCASTS = ("udp-dead-self",)
"""Serf does not reply to these. This node echoes them, in case the sender is not the leaving member."""
PAUSE = 1.5


class Conversation:
    """A node with the recorded agent's name, address, tags and profile. Packets to itself are looped back."""

    def __init__(self) -> None:
        self.now = 0.0
        config = SerfConfig(swim=SwimConfig.local())
        me = LocalMember("d1", pack_address(AGENT), 7946, {"role": "web"})
        self.node = SerfNode(config, me, rng=Random(1), now=self.now)
        self.home = unpack_address(pack_address(AGENT), 7946)
        self.replies_sent: set[PacketMessage] = set()

    def hear(self, datagram: bytes) -> set[PacketMessage]:
        """Deliver `datagram`; return the messages sent to the prober in the next `PAUSE` seconds."""
        self.replies_sent = set()
        try:
            parts = unseal(datagram, encryption=None)
        except RemoteProtocolError:
            parts = []
        self.node.receive_packet(parts, PROBER, self.now)
        self.carry_out()
        end = self.now + PAUSE
        while self.node.next_deadline() <= end:
            self.now = max(self.now, self.node.next_deadline())
            self.node.handle_timeout(self.now)
            self.carry_out()
        self.now = end
        return self.replies_sent

    def carry_out(self) -> None:
        """Deliver the packets that the node has sent. The prober acks pings so that it stays alive."""
        while packets := [effect for effect in self.node.effects() if isinstance(effect, SendPacket)]:
            for packet in packets:
                if packet.to == self.home:
                    self.node.receive_packet(packet.parts, self.home, self.now)
                elif packet.to == PROBER:
                    self.listen([decode(part) for part in packet.parts])

    def listen(self, messages: list[PacketMessage]) -> None:
        for message in messages:
            if isinstance(message, Ping):
                self.node.swim.detector.receive_ack(Ack(message.seq), self.now)
        self.replies_sent |= comparable(messages)


def is_initial_alive(message: PacketMessage) -> bool:
    return isinstance(message, Alive) and (message.node, message.incarnation) == ("d1", 1)


def comparable(messages: list[PacketMessage]) -> set[PacketMessage]:
    """Return `messages` without the parts that are not replies: probes, coordinates and the first alive.

    Serf piggybacks its first alive message on replies to anyone, including unknown peers. This node sends it
    only to members.
    """
    kept = [
        message for message in messages if not isinstance(message, Ping) and not is_initial_alive(message)
    ]
    return {Ack(message.seq) if isinstance(message, Ack) else message for message in kept}


def test_replies_match_those_of_the_recorded_serf_agent():
    conversation = Conversation()
    for vector in json.loads(VECTORS.read_text()):
        replies = [bytes.fromhex(reply["hex"]) for reply in vector["replies"]]
        parts = [part for reply in replies for part in unseal(reply, encryption=None)]
        expected = comparable(list(map(decode, parts)))
        answer = conversation.hear(bytes.fromhex(vector["hex"]))
        expected = comparable(list(map(decode, parts)))
        if vector["name"] in LEAVE_BROADCASTS:
            expected.add(decode(unseal(bytes.fromhex(vector["hex"]), encryption=None)[0]))
        if vector["name"] not in ANSWERS_TO_QUERIES:
            assert (vector["name"], answer) == (vector["name"], expected)


@pytest.mark.parametrize("name", ANSWERS_TO_QUERIES + LEAVE_BROADCASTS)
def test_special_cased_names_exist_in_the_test_vectors(name):
    assert name in {vector["name"] for vector in json.loads(VECTORS.read_text())}
