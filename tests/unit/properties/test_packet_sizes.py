"""Datagrams respect the size limits when all queues hold many small messages."""

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.agent.node.envelope import Envelope
from gossip.serf.config import SerfConfig
from gossip.serf.effects import QueryReceived
from gossip.swim.config import SwimConfig
from gossip.swim.effects import SendPacket
from gossip.wire.keyring import Keyring
from gossip.wire.messages import USER, Ping
from gossip.wire.packet import CRC_HEADER, MAX_PARTS_SENT
from tests.unit.serf.harness import ME, Rig, address_of, query

PLAIN = Envelope(compress=False, keyring=None)
ENVELOPES = st.builds(
    Envelope,
    compress=st.booleans(),
    keyring=st.sampled_from([None, Keyring([bytes(16)])]),
    label=st.sampled_from([b"", b"a", b"a" * 255]),
    check_label=st.booleans(),
)
BACKLOG = st.tuples(st.integers(0, 150), st.integers(1, 40))
"""The number of messages in one queue, and the length of their payloads."""


@given(ENVELOPES, st.lists(BACKLOG, min_size=4, max_size=4), st.booleans(), st.integers(0, 900))
@example(PLAIN, [(150, 20), (5, 9), (5, 9), (5, 9)], True, 0)  # SWIM fills what Serf leaves
@example(PLAIN, [(15, 9), (15, 9), (15, 9), (150, 20)], False, 0)  # the last queue fills the rest
@example(PLAIN, [(150, 1), (20, 1), (20, 1), (20, 1)], True, 0)  # the count is the limit, not the bytes
@example(PLAIN, [(50, 1)] * 4, False, 0)
def test_gossip_probes_and_responses_fit_into_their_datagrams(envelope, backlogs, alternates, response_bytes):
    swim = SwimConfig(alternate_queues=alternates, packet_overhead=envelope.overhead)
    rig = Rig(SerfConfig(swim=swim), members=["n1", "n2", "n3"])
    rig.say(query(1))
    queues = (rig.node.swim.queue, *rig.node._broadcasts.queues)
    for queue, (count, length) in zip(queues, backlogs, strict=True):
        for number in range(count):
            queue.enqueue(USER + bytes([number]) * length)
    rig.node.respond(rig.emitted(QueryReceived)[0].query, bytes(response_bytes), rig.now)
    rig.hear(Ping(1, ME), source=address_of("n1"))
    rig.advance(2 * swim.probe_interval)
    packets = rig.emitted(SendPacket)
    assert len(packets) > swim.gossip_nodes
    for packet in packets:
        assert len(packet.parts) <= MAX_PARTS_SENT
        # As in memberlist, the checksum is not part of the budget.
        assert len(envelope.packet(packet.parts, crc=True)) <= swim.packet_budget + CRC_HEADER


@given(ENVELOPES)
def test_overhead_is_exactly_what_the_envelope_adds(envelope):
    assert len(envelope.packet([bytes(100)], crc=False)) == 100 + envelope.overhead
