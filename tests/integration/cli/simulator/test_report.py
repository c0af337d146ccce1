"""Every effect, including those of queries, has a description in the trace."""

from typing import get_args

import pytest

from gossip.cli.simulator.report import _FORMATTERS, describe, format_trace
from gossip.serf.effects import Effect, QueryAcked, QueryAnswered, QueryFinished, QueryReceived
from gossip.serf.queries import IncomingQuery
from gossip.sim.trace import Trace

QUERY = IncomingQuery(1, 2, "load", b"", "n3", bytes(4), 7946, 0, 9.0)


def test_every_effect_has_a_formatter():
    assert set(_FORMATTERS) == set(get_args(Effect))


@pytest.mark.parametrize(
    ("effect", "description"),
    [
        (QueryReceived(QUERY), "receives query 'load' from n3"),
        (QueryAcked(7, "n1"), "receives an ack from n1 for query 7"),
        (QueryAnswered(7, "n1", b"0.4"), "receives a response from n1 to query 7"),
        (QueryFinished(7), "stops waiting for responses to query 7"),
    ],
)
def test_query_effects_are_described(effect, description):
    assert describe(effect) == description


def test_trace_line_has_time_host_and_event():
    trace = Trace()
    trace.note(1.5, "n0", "crashes")
    trace.effect(2.0, "n1", QueryFinished(3))
    assert format_trace(trace.entries) == (
        "    1.500000  n0  crashes\n    2.000000  n1  stops waiting for responses to query 3"
    )


def test_effects_that_differ_in_one_field_have_different_hashes():
    digests = set()
    for effect in (QueryFinished(1), QueryFinished(2), QueryAcked(1, "n0"), QueryAcked(1, "n1")):
        trace = Trace()
        trace.effect(1.0, "n0", effect)
        digests.add(trace.digest())
    assert len(digests) == 4
