"""A node can send a copy of its own broadcasts to chosen members. The broadcasts stay queued."""

from gossip.serf.queries import QueryRequest
from gossip.swim.effects import SendPacket
from gossip.wire.messages import Alive, Dead
from gossip.wire.serf_messages import LeaveIntent, Query
from tests.unit.serf.harness import ME, address_of, rig_of


def test_status_of_a_live_node_is_its_queued_alive_message():
    rig = rig_of("n1", "n2")
    rig.node.set_tags({"role": "backend"}, rig.now)
    rig.node.send_status(["n2", "unknown"])
    assert [packet.to for packet in rig.emitted(SendPacket)] == [address_of("n2")]
    assert rig.sent(Alive) == rig.announced()


def test_status_of_a_leaving_node_is_its_queued_leave_intent():
    rig = rig_of("n1")
    rig.node.begin_leave(rig.now)
    rig.node.send_status(["n1"])
    assert rig.sent(LeaveIntent) == rig.queued() != []


def test_status_of_a_node_that_has_left_is_its_leave_message():
    rig = rig_of("n1")
    rig.node.finish_leave(rig.now)
    rig.node.send_status(["n1"])
    assert rig.sent(Dead) == [Dead(1, ME, ME)]


def test_query_goes_to_the_named_members_and_is_still_broadcast():
    rig = rig_of("n1", "n2")
    rig.node.query(QueryRequest(name="question", wants_acks=False), rig.now, ["n1"])
    assert [packet.to for packet in rig.emitted(SendPacket)] == [address_of("n1")]
    assert rig.sent(Query) == rig.queued() != []
