"""Tests for collecting the acks and responses to outgoing queries."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf.effects import QueryAcked, QueryAnswered, QueryFinished
from gossip.serf.open_queries import MAX_EXTRA_REPLIES, MAX_OPEN_QUERIES, OpenQueries, default_timeout
from gossip.serf.queries import WANTS_ACK
from gossip.swim.timers import Deadlines
from gossip.wire.serf_messages import QueryResponse
from tests.unit.serf.harness import query


def opened(alive=10):
    """Return an `OpenQueries` with one open query (Lamport time 3, ID 1), and the list of its effects."""
    effects = []
    open_queries = OpenQueries(Deadlines(), effects.append)
    assert open_queries.open(query(3), alive, now=100.0) == 1
    return open_queries, effects


def response(origin, *, ack=False, payload=None, ltime=3, number=1):
    return QueryResponse(ltime, number, origin, WANTS_ACK if ack else 0, payload)


@pytest.mark.parametrize(("alive", "seconds"), [(1, 3.2), (9, 3.2), (10, 6.4), (99, 6.4), (100, 9.6)])
def test_default_timeout_grows_with_the_log_of_the_cluster_size(alive, seconds):
    assert default_timeout(0.2, alive) == pytest.approx(seconds)


def test_duplicate_acks_and_responses_are_dropped():
    open_queries, effects = opened()
    for _ in range(2):
        open_queries.receive(response("n1", ack=True))
        open_queries.receive(response("n1", payload=b"up"))
        open_queries.receive(response("n2"))
    assert effects == [QueryAcked(1, "n1"), QueryAnswered(1, "n1", b"up"), QueryAnswered(1, "n2", b"")]


def test_members_that_join_while_a_query_runs_may_answer_up_to_a_limit():
    open_queries, effects = opened(alive=2)
    for number in range(MAX_EXTRA_REPLIES + 3):
        open_queries.receive(response(f"n{number}"))
    assert len(effects) == MAX_EXTRA_REPLIES + 2


@pytest.mark.parametrize(("ltime", "number"), [(3, 2), (4, 1)])
def test_response_to_an_unknown_query_is_counted_as_late(ltime, number):
    open_queries, effects = opened()
    open_queries.receive(response("n1", ltime=ltime, number=number))
    assert (open_queries.late, effects) == (1, [])


def test_response_after_the_deadline_is_dropped():
    open_queries, effects = opened()
    open_queries.finish(1)
    open_queries.receive(response("n1"))
    assert (open_queries.late, effects) == (1, [QueryFinished(1)])


def test_number_of_open_queries_is_limited():
    open_queries, _ = opened()
    for number in range(MAX_OPEN_QUERIES - 1):
        open_queries.check_room()
        open_queries.open(query(4, number), 1, 100.0)
    with pytest.raises(LocalProtocolError, match="256 queries are already running"):
        open_queries.check_room()
