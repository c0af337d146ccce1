"""Tests of how packets are filled with broadcasts within the size limit."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.config import SwimConfig
from gossip.swim.detector import RelayLate
from gossip.swim.dissemination import COMPOUND_ENTRY_BYTES, COMPOUND_HEADER_BYTES
from gossip.swim.effects import SendPacket
from gossip.swim.gossip_timer import GossipDue
from gossip.wire.codec import decode, encode
from gossip.wire.messages import Ack, IndirectPing, Nack, Ping, Suspect
from gossip.wire.packet import MAX_PARTS_SENT
from tests.unit.swim.harness import UNKNOWN_PEER, Rig, address_of, alive


def size(packet: SendPacket) -> int:
    """Return a packet's size before checksum and encryption, including any compound header."""
    messages = sum(map(len, packet.parts))
    if len(packet.parts) == 1:
        return messages
    return COMPOUND_HEADER_BYTES + COMPOUND_ENTRY_BYTES * len(packet.parts) + messages


def make_rig(*members: str, config: SwimConfig | None = None) -> Rig:
    rig = Rig(config, members=members)
    rig.drain_queue()
    return rig


def test_a_message_is_sent_alone_if_no_broadcasts_are_queued():
    rig = make_rig("n1")
    rig.receive(Ping(5), source=UNKNOWN_PEER)
    assert rig.packets() == [SendPacket(UNKNOWN_PEER, (encode(Ack(5)),))]


def test_packet_order_is_direct_message_then_swim_broadcasts_then_upper_layer_broadcasts():
    rig = make_rig("n1")
    rig.suspect("n1", "n2")
    rig.layer.queue.enqueue(b"\x08event")
    rig.receive(Ping(5), source=address_of("n1"))
    assert rig.packets()[-1].parts == (encode(Ack(5)), encode(Suspect(1, "n1", "n2")), b"\x08event")


def test_packets_to_unknown_peers_carry_no_broadcasts():
    rig = make_rig("n1")
    rig.suspect("n1", "n2")
    rig.receive(Ping(5), IndirectPing(6, b"\xc0\0\2\3", 7, "x", nack=True), source=UNKNOWN_PEER)
    rig.fire_until(RelayLate)
    to_unknown_peers = [packet for packet in rig.packets() if packet.to != address_of("n1")]
    assert [type(decode(packet.parts[0])) for packet in to_unknown_peers] == [Ack, Ping, Nack]
    assert {len(packet.parts) for packet in to_unknown_peers} == {1}
    assert len(rig.node.queue) == 1


def test_a_direct_message_carries_no_checksum():
    rig = make_rig("n1")
    rig.begin_probe()
    assert not rig.packets()[0].crc


@pytest.mark.parametrize(("newest", "crc"), [(4, False), (5, True)])
def test_gossip_has_a_checksum_only_for_peers_with_protocol_5(newest, crc):
    rig = make_rig()
    rig.receive(alive("n1", versions=bytes((1, newest, 2, 2, 5, 5))))
    rig.fire_until(GossipDue)
    assert [packet.crc for packet in rig.packets() if packet.to == address_of("n1")] == [crc]


def test_a_single_broadcast_may_fill_a_packet_to_the_last_byte():
    config = SwimConfig(packet_budget=1000, packet_overhead=29)
    rig = make_rig("n1", config=config)
    fits = 1000 - 29 - COMPOUND_HEADER_BYTES - COMPOUND_ENTRY_BYTES
    rig.node.queue.enqueue(bytes([8]) * (fits + 1))
    assert len(rig.node.queue) == 0
    rig.node.queue.enqueue(bytes([8]) * fits)
    rig.node.wake(rig.now)
    rig.clear_records()
    rig.fire_until(GossipDue)
    assert [len(packet.parts[0]) for packet in rig.packets()] == [fits]


def test_a_packet_has_at_most_127_parts():
    rig = make_rig("n1")
    for _ in range(200):
        rig.node.queue.enqueue(b"\x08")
    for _ in range(50):
        rig.layer.queue.enqueue(b"\x08")
    rig.receive(Ping(5), source=address_of("n1"))
    assert len(rig.packets()[-1].parts) == MAX_PARTS_SENT
    rig.clear_records()
    rig.fire_until(GossipDue)
    assert [len(packet.parts) for packet in rig.packets()] == [MAX_PARTS_SENT]


@pytest.mark.parametrize("swim_parts", [MAX_PARTS_SENT - 1, MAX_PARTS_SENT - 2])
def test_the_upper_layer_gets_only_the_room_that_is_left(swim_parts):
    rig = make_rig("n1")
    for _ in range(swim_parts):
        rig.node.queue.enqueue(b"\x08")
    for _ in range(5):
        rig.layer.queue.enqueue(b"\x08up")
    rig.receive(Ping(5), source=address_of("n1"))
    assert rig.packets()[-1].parts.count(b"\x08up") == MAX_PARTS_SENT - 1 - swim_parts


LENGTHS = st.lists(st.integers(1, 1500), max_size=40)


@given(LENGTHS, LENGTHS, st.integers(200, 1400), st.sampled_from([0, 29, 60]), st.integers(0, 300))
def test_no_packet_exceeds_the_budget_with_overhead(swim_parts, upper_parts, budget, overhead, name):
    rig = make_rig("n1", config=SwimConfig(packet_budget=budget, packet_overhead=overhead))
    for length in swim_parts:
        rig.node.queue.enqueue(b"\x08" * length)
    for length in upper_parts:
        rig.layer.queue.enqueue(b"\x08" * min(length, budget - overhead - 4))
    rig.receive(Ping(5, source_node="x" * name), source=address_of("n1"))
    rig.node.wake(rig.now)
    rig.advance(0.2)
    for packet in rig.packets():
        assert len(packet.parts) == 1 or size(packet) + overhead <= budget
