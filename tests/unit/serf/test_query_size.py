"""A query is either sent or rejected, whatever `query_size_limit` allows."""

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.queries import QueryRequest
from gossip.wire.serf_messages import Query
from tests.unit.serf.harness import rig_of


def outcome(size):
    rig = rig_of("n1", config=SerfConfig(query_size_limit=9000))
    try:
        rig.node.query(QueryRequest(name="report", payload=bytes(size)), rig.now)
    except LocalProtocolError as error:
        return "rejected" if "does not fit into a datagram" in str(error) else str(error)
    rig.advance(0.2)
    return "sent" if rig.sent(Query) else "lost"


def test_query_that_does_not_fit_into_a_datagram_is_rejected():
    assert set(map(outcome, range(1230, 1300))) == {"sent", "rejected"}
