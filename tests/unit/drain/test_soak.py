"""A soak rejects a release only if it fails clearly more often than its peers."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.hold_query import Counters, Report, Verdict
from gossip.drain.soak import Soak, is_clearly_worse

counts = st.integers(0, 10**6)


def soak_of(*readings: Counters) -> Soak:
    soak = Soak()
    for counters in readings:
        soak.add({"lb": Report(Verdict.YES, counters={"web": counters})})
    return soak


@pytest.mark.parametrize(
    ("total", "is_rejected"),
    [
        (Counters(10, 10, 100, 0), True),
        (Counters(10, 10, 0, 0), True),
        (Counters(4, 4, 100, 0), False),
        (Counters(100_000, 1000, 100_000, 0), False),
        (Counters(100, 12, 100, 8), False),
    ],
)
def test_a_release_is_rejected_only_for_enough_errors_and_a_clear_excess(total, is_rejected):
    assert bool(soak_of(Counters(), total).rejection()) is is_rejected


@given(counts, counts, st.integers(1, 50))
def test_a_release_that_fails_as_often_as_its_peers_passes(good, bad, peers):
    assert not is_clearly_worse(Counters(good + bad, bad, (good + bad) * peers, bad * peers))


@pytest.mark.parametrize(
    ("total", "in_flight", "is_over", "is_rejected"),
    [
        (Counters(0, 0, 20), 3, True, True),
        (Counters(0, 0, 20), 3, False, False),
        (Counters(0, 0, 20), 2, True, False),
        (Counters(0, 0, 19), 3, True, False),
        (Counters(1, 0, 20), 3, True, False),
    ],
)
def test_a_release_that_responds_to_nothing_is_rejected_at_the_end(total, in_flight, is_over, is_rejected):
    soak = soak_of(Counters())
    soak.add({"lb": Report(Verdict.YES, requests=in_flight, counters={"web": total})})
    assert bool(soak.rejection(is_over=is_over)) is is_rejected


def test_a_few_errors_prolong_a_soak_and_reject_only_if_they_are_most_of_the_responses():
    for total, is_rejected in (
        (Counters(40, 2, 40), False),
        (Counters(2, 2, 4), True),
        (Counters(2, 2, 4, 4), False),
    ):
        soak = soak_of(Counters(), total)
        assert (soak.needs_more(), bool(soak.final_rejection())) == (True, is_rejected)


def test_errors_of_the_previous_release_do_not_count():
    assert soak_of(Counters(90, 90, 90, 0), Counters(190, 90, 190, 0)).totals == {
        "web": Counters(100, 0, 100)
    }


@given(st.lists(st.builds(Counters, counts, counts, counts, counts), min_size=1, max_size=6))
def test_counters_that_fall_never_give_impossible_totals(readings):
    soak = soak_of(*readings)
    total = soak.totals["web"]
    assert 0 <= total.errors <= total.responses
    assert 0 <= total.peer_errors <= total.peer_responses
    assert soak.rejection() in ("", soak.describe("web"))
