"""The error rate counts what clients received, and says when a clear share of it fails."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lb.policy.error_rate import WINDOW, ErrorRates, is_failing
from lb.policy.view import BackendView, Responses, ServerName, ServerView, Traffic, WorkerIdentity, WorkerView

A, B = ServerName("web", "a"), ServerName("web", "b")
Counters = tuple[int, int, int]
ZERO = (0, 0, 0)


def view(at: float, web: Counters, a: Counters | None = None, b: Counters = ZERO, pid: int = 1) -> WorkerView:
    """The counters are responses, errors and unanswered requests. By default, server a has had all."""
    servers = {
        name: ServerView(Traffic.ACTIVE, responses=responses, errors=errors, unanswered=unanswered)
        for name, (responses, errors, unanswered) in ((A, a or web), (B, b))
    }
    return WorkerView(WorkerIdentity(pid, 0), at, servers, {"web": BackendView(*web)})


def observed(*views: WorkerView) -> ErrorRates:
    rates = ErrorRates()
    for each in views:
        rates.observe(each)
    return rates


def failing_seconds(per_second: int, one_in: int, errors_from: int, errors_until: int) -> list[int]:
    rates, responses, errors, found = ErrorRates(), 0, 0, []
    for second in range(120):
        for _ in range(per_second):
            responses += 1
            errors += errors_from <= second < errors_until and responses % one_in == 0
        rates.observe(view(second, (responses, errors, 0)))
        if is_failing(rates.recent("web", second)):
            found.append(second)
    return found


@pytest.mark.parametrize("per_second", [2, 100])
def test_a_third_of_errors_is_reported_soon_and_until_they_end(per_second):
    found = failing_seconds(per_second, 3, 30, 60)
    assert found == list(range(found[0], found[-1] + 1))
    assert 30 <= found[0] <= 35
    assert 60 <= found[-1] < 60 + WINDOW


@pytest.mark.parametrize("per_second", [2, 100, 1000])
def test_one_error_in_a_thousand_is_never_reported(per_second):
    assert failing_seconds(per_second, 1000, 0, 120) == []


def test_stray_errors_are_not_reported_even_without_other_traffic():
    assert not is_failing(Responses(2, 2))


def test_counts_of_the_first_view_are_ignored_because_their_age_is_unknown():
    first = view(0, (50, 50, 0))
    assert observed(first, first).total("web") == Responses()


@pytest.mark.parametrize(
    ("web", "a", "b", "received"),
    [
        pytest.param((9, 4, 0), (0, 0, 4), (5, 0, 0), [(9, 4), (4, 4), (5, 0)], id="502 and 504"),
        pytest.param((5, 0, 4), (0, 0, 4), (5, 0, 0), [(9, 4), (4, 4), (5, 0)], id="closed connections"),
        pytest.param((5, 0, 0), (0, 0, 4), (5, 0, 0), [(5, 0), (0, 0), (5, 0)], id="retried with success"),
        pytest.param((2, 2, 0), (0, 0, 8), (0, 0, 1), [(2, 2), (2, 2), (0, 0)], id="retried in vain"),
        pytest.param((3, 3, 0), (3, 3, 0), (0, 0, 2), [(3, 3), (3, 3), (0, 0)], id="the server's own 500"),
        pytest.param((3, 3, 0), ZERO, ZERO, [(3, 3), (0, 0), (0, 0)], id="503 without a server"),
        pytest.param((0, 0, 3), ZERO, ZERO, [(0, 0), (0, 0), (0, 0)], id="closed by a rule"),
    ],
)
def test_each_request_counts_once_at_the_server_where_it_ended(web, a, b, received):
    rates = observed(view(0, ZERO), view(1, web, a, b))
    assert [rates.total(each) for each in ("web", A, B)] == [Responses(*each) for each in received]


@given(st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9), st.booleans()), max_size=30))
def test_totals_survive_reloads(steps):
    rates, expected, counter, pid = observed(view(0, ZERO)), Responses(), Responses(), 1
    for at, (good, bad, is_reloaded) in enumerate(steps):
        if is_reloaded:
            counter, pid = Responses(), pid + 1
        counter, expected = (each + Responses(good + bad, bad) for each in (counter, expected))
        rates.observe(view(at / 3, (counter.total, counter.errors, 0), pid=pid))
        assert rates.total(A) == rates.total("web") == rates.recent(A, at / 3) == expected


def test_counters_that_start_again_in_the_same_worker_are_added():
    rates = observed(view(0, ZERO), view(1, (10, 5, 0)), view(2, (2, 1, 0)))
    assert rates.total(A) - Responses(10, 5) == Responses(2, 1)


def test_recent_errors_of_a_server_end_with_its_maintenance():
    held = WorkerView(WorkerIdentity(1, 0), 2, {A: ServerView(Traffic.MAINTENANCE, responses=5, errors=5)})
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), held)
    assert (rates.recent(A, 2), rates.total(A)) == (Responses(), Responses(5, 5))


def test_removed_servers_and_backends_are_forgotten():
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), WorkerView(WorkerIdentity(1, 0), 2))
    assert rates.total(A) == rates.recent("web", 2) == Responses()
