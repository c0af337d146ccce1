"""The error rate counts what clients received, and says when a clear share of it fails."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lb.policy.error_rate import WINDOW, ErrorRates, is_failing
from lb.policy.view import (
    AttemptCounters,
    BackendView,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerIdentity,
    WorkerView,
)

A, B = ServerName("web", "a"), ServerName("web", "b")
Counters = tuple[int, int, int]
ZERO = (0, 0, 0)


def server(responses: int, errors: int = 0, requests: int = 0, **attempts: int) -> ServerView:
    counters = AttemptCounters(**attempts)
    return ServerView(
        Traffic.ACTIVE, requests=requests, responses=responses, errors=errors, attempts=counters
    )


def counted(*readings: ServerView) -> Responses:
    views = (
        WorkerView(WorkerIdentity(1, 0), at, {A: each}) for at, each in enumerate((server(0), *readings))
    )
    return observed(*views).recent(A, len(readings))


def view(at: float, web: Counters, a: Counters | None = None, b: Counters = ZERO, pid: int = 1) -> WorkerView:
    """The counters are responses, errors and unanswered requests. By default, server a has had all."""
    servers = {
        name: server(responses, errors, started=responses + unanswered, faults=unanswered)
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
        pytest.param((3, 3, 0), ZERO, ZERO, [(3, 3), (0, 0), (0, 0)], id="503 without a server"),
        pytest.param((0, 0, 3), ZERO, ZERO, [(0, 0), (0, 0), (0, 0)], id="closed by a rule"),
    ],
)
def test_each_request_counts_once_at_the_server_where_it_ended(web, a, b, received):
    rates = observed(view(0, ZERO), view(1, web, a, b))
    assert [rates.total(each) for each in ("web", A, B)] == [Responses(*each) for each in received]


OUTCOMES = {
    "download": ([server(1, requests=1, started=1), server(1, started=1)], (1,)),
    "long poll": ([server(0, requests=1, started=1), server(1, started=1)], (1,)),
    "retried": ([server(0, started=1, retried=1, faults=1)], (0, 0, 1)),
    "timeout": ([server(0, requests=1, started=1), server(0, started=1, faults=1)], (1, 1)),
    "502 next to downloads": ([server(9, requests=9, started=10, faults=2)], (10, 1)),
    "abandoned": ([server(0, started=1, client_aborts=2)], (0, 0, 0, 1)),
    "cancelled download": ([server(1, started=1, client_aborts=1)], (1,)),
    "truncated": (
        [server(1, requests=1, started=1), server(1, started=1, faults=1, server_aborts=1)],
        (1, 1),
    ),
    "reset WebSocket": (
        [
            server(1, requests=1, started=1, informational=1),
            server(1, started=1, informational=1, server_aborts=1),
        ],
        (1,),
    ),
    "502 after early hints": (
        [server(2, started=1, informational=1), server(2, started=2, informational=1, faults=1)],
        (3, 1),
    ),
    "TCP": ([ServerView(Traffic.ACTIVE, attempts=AttemptCounters(started=5, faults=5))], ()),
}


@pytest.mark.parametrize(("readings", "expected"), OUTCOMES.values(), ids=OUTCOMES)
def test_each_attempt_counts_once_by_its_outcome(readings, expected):
    assert counted(*readings) == Responses(*expected)


def test_abandoned_requests_are_a_fault_only_if_hardly_any_request_gets_a_response():
    assert is_failing(Responses(1, abandoned=20))
    assert not is_failing(Responses(20, abandoned=40))


@pytest.mark.parametrize(
    ("a", "b", "failing"),
    [
        ((100, 20), (100, 0), {A}),
        ((100, 20), (100, 18), set()),
        ((9, 9), (9, 9), {A, B}),
        ((100, 20), (0, 0), set()),
    ],
)
def test_a_server_is_failing_if_it_is_worse_than_its_peers_or_mostly_fails(a, b, failing):
    rates = observed(view(0, ZERO), view(1, ZERO, (*a, 0), (*b, 0)))
    assert rates.failing((A, B), 1) == failing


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
    held = WorkerView(
        WorkerIdentity(1, 0), 2, {A: replace(server(5, 5, started=5), traffic=Traffic.MAINTENANCE)}
    )
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), held)
    assert (rates.recent(A, 2), rates.total(A)) == (Responses(), Responses(5, 5))


def test_removed_servers_and_backends_are_forgotten():
    rates = observed(view(0, ZERO), view(1, (5, 5, 0)), WorkerView(WorkerIdentity(1, 0), 2))
    assert rates.total(A) == rates.recent("web", 2) == Responses()
