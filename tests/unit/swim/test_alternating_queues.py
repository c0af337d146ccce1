"""A backlog of SWIM's broadcasts does not starve the upper layer, and is not starved by that layer."""

from gossip.serf.config import SerfConfig
from gossip.serf.queries import QueryRequest
from gossip.swim.config import SwimConfig
from gossip.swim.dissemination import packed_size
from gossip.swim.effects import SendPacket
from gossip.swim.piggyback import packet_room
from gossip.wire.messages import USER
from tests.unit.serf.harness import Rig


def test_queries_of_a_new_member_are_in_every_other_packet():
    swim = SwimConfig(alternate_queues=True)
    rig = Rig(SerfConfig(swim=swim), members=[f"n{number}" for number in range(1, 200)])
    rig.quiet()
    rig.node.query(QueryRequest(name="load", payload=bytes(800), wants_acks=False), rig.now)
    rig.advance(2 * swim.gossip_interval)
    packets = [packet.parts for packet in rig.emitted(SendPacket)]
    assert [parts[-1].startswith(USER) for parts in packets] == [False, True] * 3
    assert all(len(parts) > 1 for parts in packets)
    assert max(map(packed_size, packets)) <= packet_room(swim)
