"""Tests for query filters: matching, and the limit on the CPU time that they may use."""

from time import thread_time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.effects import QueryReceived
from gossip.serf.filters import (
    FILTER_EFFORT,
    MAX_EFFORT,
    effort_of,
    encode_filters,
    matches,
    read_filters,
)
from gossip.serf.queries import QueryRequest
from gossip.wire.query_codec import NodeFilter, TagFilter, encode_filter
from gossip.wire.serf_messages import Query
from tests.unit.serf.harness import PORT, Rig, host

MAX_FILTERS = MAX_EFFORT // FILTER_EFFORT


def query_with(*filters: bytes, ltime: int = 3, number: int = 1) -> Query:
    return Query(ltime, number, host("n1"), PORT, "n1", filters, 0, 0, 10**9, "uptime")


def tag_filters(*patterns: str) -> tuple[bytes, ...]:
    """Return one encoded filter per pattern, each for a tag that no member has."""
    return tuple(encode_filter(TagFilter("", pattern)) for pattern in patterns)


@pytest.mark.parametrize(
    ("nodes", "tags", "is_match"),
    [
        ((), {}, True),
        (("n0", "n1"), {}, True),
        (("n1",), {}, False),
        ((), {"role": "^web"}, True),
        ((), {"role": "eb"}, True),
        ((), {"role": "db"}, False),
        ((), {"absent": "^$"}, True),
        ((), {"absent": "."}, False),
        ((), {"role": "web", "absent": "."}, False),
        (("n0",), {"role": "db"}, False),
        ((), {"role": "("}, False),
    ],
)
def test_all_filters_must_match(nodes, tags, is_match):
    filters = read_filters(encode_filters(nodes, tags), MAX_EFFORT)
    assert matches(filters, "n0", {"role": "web-server"}) is is_match


@pytest.mark.parametrize("data", [b"", b"\x07", b"\x00\xc1", b"\x00\x01", b"\x01\x01"])
def test_malformed_filter_matches_no_member(data):
    assert not matches(read_filters((data,), MAX_EFFORT), "n0", {})


@pytest.mark.parametrize(
    "pattern",
    [
        "^web-[0-9]+$",
        r"^[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}$",
        "[0-9a-f]{8}-([0-9a-f]{4}-){3}[0-9a-f]{12}",
        "(?i)^(web|db|cache)-.*$",
        "|".join(f"web-{number}" for number in range(100)),
    ],
)
def test_typical_patterns_use_less_than_half_the_effort_budget(pattern):
    assert effort_of([TagFilter("role", pattern)], {"role": "x" * 40}) < MAX_EFFORT // 2


def test_filters_up_to_the_limit_are_evaluated_and_one_more_is_rejected():
    rig = Rig(members=["n1"])
    rig.say(query_with(*[encode_filter(NodeFilter(("me",)))] * MAX_FILTERS))
    assert len(rig.emitted(QueryReceived)) == 1
    rig.drain_queues()
    rig.say(query_with(*[encode_filter(NodeFilter(("me",)))] * (MAX_FILTERS + 1), ltime=9))
    assert (len(rig.emitted(QueryReceived)), rig.node.rejected) == (1, 1)
    assert rig.queued() == []


def test_queries_over_a_datagrams_budget_are_accepted_when_retransmitted():
    expensive = tag_filters("[^a]{0,100}")
    rig = Rig(members=["n1"])
    queries = [query_with(*expensive, number=number) for number in range(5)]
    rig.say(*queries)
    assert 0 < len(rig.emitted(QueryReceived)) < len(queries)
    for _ in queries:
        rig.say(*queries)
    assert len(rig.emitted(QueryReceived)) == len(queries)


HOSTILE = {
    "many patterns": tag_filters(*(f"[^{chr(97 + n % 26)}]{{0,{1000 - n // 26}}}" for n in range(256))),
    "sixty patterns": tag_filters(*(f"[^{chr(97 + n % 26)}]{{0,{1000 - n // 26}}}" for n in range(60))),
    "one pattern": tag_filters("[^a]{0,1000}"),
    "nested repetitions": tag_filters("((a{0,30}){0,30}){0,1}"),
    "Unicode": tag_filters(r"\pL" * 300),
    "half a kilobyte of Unicode in sets": tag_filters(r"[\pL\PN]" * 60),
    "flags": tag_filters(r"(?i)" + r"[^k]{0,300}" * 2),
    "many short ones": tag_filters(*["^"] * 100),
}


@pytest.mark.parametrize("filters", HOSTILE.values(), ids=HOSTILE)
def test_expensive_filters_are_rejected_without_evaluation(filters):
    rig = Rig(members=["n1"])
    rig.drain_queues()
    clocks, start = rig.node.clocks, thread_time()
    rig.say(query_with(*filters, ltime=500))
    assert thread_time() - start < 0.05  # evaluating takes longer than this; rejecting takes 1% of it
    assert (rig.node.rejected, rig.node.clocks, rig.queued()) == (1, clocks, [])


def test_outgoing_query_with_expensive_filters_is_rejected_locally():
    rig = Rig()
    rig.forget()
    with pytest.raises(LocalProtocolError, match="cannot query: the patterns of the query filters are too "):
        rig.node.query(QueryRequest(name="x", tags={"role": "[^a]{0,1000}"}), rig.now)
    assert (rig.effects(), rig.queued()) == ([], [])


@given(st.lists(st.binary(max_size=20), max_size=60), st.integers(0, MAX_EFFORT))
def test_arbitrary_filters_are_decoded_or_rejected_as_too_many(filters, effort):
    try:
        assert len(read_filters(filters, effort)) == len(filters)
    except RemoteProtocolError:
        assert len(filters) * FILTER_EFFORT > effort


def test_even_a_filter_without_a_pattern_costs_effort():
    assert effort_of([NodeFilter(("n1",))] * 3, {}) == 3 * FILTER_EFFORT
