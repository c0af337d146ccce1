"""Tests for the de-duplication of received queries."""

import pytest

from gossip.errors import RemoteProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.queries import IncomingQuery, Queries
from gossip.wire.serf_messages import MAX_U64
from tests.unit.serf.harness import query


def test_duplicate_query_is_not_new():
    known = Queries(SerfConfig())
    assert known.receive(query(3))
    assert not known.receive(query(3))


def test_queries_are_distinguished_by_time_and_id():
    known = Queries(SerfConfig())
    known.receive(query(3, 1))
    assert known.receive(query(3, 2))
    assert known.receive(query(4, 1))


def test_a_time_is_witnessed_even_if_the_query_is_stale():
    known = Queries(SerfConfig())
    known.recent.minimum = 100
    assert not known.receive(query(50))
    assert known.clock.time == 51


def test_query_with_an_out_of_range_time_is_rejected():
    known = Queries(SerfConfig())
    with pytest.raises(RemoteProtocolError):
        known.receive(query(MAX_U64))
    assert known.clock.time == 1


@pytest.mark.parametrize(("name", "is_internal"), [("_serf_ping", True), ("uptime", False)])
def test_internal_queries_are_recognized_by_their_prefix(name, is_internal):
    assert IncomingQuery(1, 1, name, b"", "n1", b"", 0, 0, 0.0).is_internal is is_internal


def test_queries_with_the_same_time_are_kept_up_to_the_buffer_capacity():
    known = Queries(SerfConfig(buffered_messages=100))
    assert all(known.receive(query(3, number)) for number in range(100))
    with pytest.raises(RemoteProtocolError, match=" dropped: "):
        known.receive(query(3, 100))


def test_query_that_overflows_the_buffer_changes_nothing():
    known = Queries(SerfConfig(buffered_messages=1))
    known.receive(query(3))
    with pytest.raises(RemoteProtocolError):
        known.receive(query(2, 2))
    assert (known.clock.time, list(known.recent)) == (4, [(3, [1])])
