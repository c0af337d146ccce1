"""A leaving member repeats its drain query until it gets a response."""

from itertools import islice, pairwise

from gossip.drain.protocol import QUERY_INTERVAL, query_times


def test_drain_query_is_repeated_without_end_and_without_long_gaps():
    times = list(islice(query_times(), 100))
    assert len(times) == 100
    assert all(0 < later - earlier <= QUERY_INTERVAL for earlier, later in pairwise(times))
