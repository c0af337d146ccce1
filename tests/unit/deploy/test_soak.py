"""A soak rejects a release only if it fails clearly more often than its peers."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.deploy.soak import Soak, is_clearly_worse
from gossip.drain.hold_query import Counters, Report, Verdict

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
        (Counters(100, 20, 0, 0), False),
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
    assert bool(soak.final_rejection() if is_over else soak.rejection()) is is_rejected


def test_a_few_errors_prolong_a_soak_and_less_evidence_rejects_at_its_end():
    for total, is_rejected in (
        (Counters(40, 2, 40), False),
        (Counters(47, 6, 93), True),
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
    assert min(total.responses, total.errors, total.peer_responses, total.peer_errors) >= 0
    assert soak.rejection() in ("", soak.describe("web"))


@pytest.mark.parametrize(
    ("total", "in_flight"), [(Counters(1, 1, 10), 0), (Counters(0, 0, 10), 2)], ids=["5xx", "hung"]
)
@pytest.mark.parametrize(("balancers", "is_rejected"), [("a", False), ("ab", True)])
def test_the_evidence_of_all_load_balancers_is_added_up(total, in_flight, balancers, is_rejected):
    soak = Soak()
    for counters in (Counters(), total, total):
        soak.add(
            dict.fromkeys(balancers, Report(Verdict.YES, requests=in_flight, counters={"web": counters}))
        )
    assert bool(soak.rejection() or soak.final_rejection()) is is_rejected


@pytest.mark.parametrize("backend", ["api", "web"])
def test_a_busy_healthy_backend_does_not_hide_the_errors_in_another(backend):
    soak, healthy = Soak(), dict.fromkeys(("api", "web"), Counters(10_000, 0, 10_000))
    for counters in (dict.fromkeys(healthy, Counters()), healthy | {backend: Counters(10, 10, 10)}):
        soak.add({"lb": Report(Verdict.YES, counters=counters)})
    assert f"10 of 10 responses in {backend}" in soak.rejection()
    assert (soak.needs_more(), soak.final_rejection()) == (True, soak.rejection())


def test_the_waiting_requests_of_one_backend_do_not_count_for_another():
    soak = Soak()
    soak.add({"lb": Report(Verdict.YES, counters={"web": Counters(waiting=7), "api": Counters(waiting=2)})})
    assert {backend: total.waiting for backend, total in soak.totals.items()} == {"web": 7, "api": 2}
