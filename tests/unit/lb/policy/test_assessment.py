"""An assessment has a server's recent responses, and the backend adds them up."""

import pytest
from msgspec.structs import replace

from lb.policy.assessment import AssessedPoll, Assessment
from lb.policy.error_rate import ErrorRates
from lb.policy.view import AttemptCounters, Responses, ServerName, ServerView, Traffic, WorkerView

A, B, OTHER = ServerName("web", "a"), ServerName("web", "b"), ServerName("api", "a")


def server(responses: int, **counters) -> ServerView:
    started = AttemptCounters(responses + counters.get("requests", 0))
    return ServerView(Traffic.ACTIVE, responses=responses, attempts=started, **counters)


def rates_of(servers) -> ErrorRates:
    rates = ErrorRates()
    for view in (WorkerView(), WorkerView(taken_at=1, servers=servers)):
        rates.observe(view)
    return rates


def test_server_is_compared_only_with_its_own_backend():
    servers = {A: server(50, errors=20, requests=2), B: server(50), OTHER: server(50, errors=20)}
    poll = AssessedPoll(rates_of(servers), WorkerView(servers=servers), 1)
    expected = Assessment(servers[A], Responses(50, 20), waiting=2, is_failing=True)
    assert poll.server(A) == expected
    assert [poll.server(name).is_failing for name in (B, OTHER)] == [False, False]
    assert poll.backend("web").recent == Responses(100, 20)


def test_poll_lacks_an_unknown_backend():
    poll = AssessedPoll(ErrorRates(), WorkerView(), 0)
    assert (poll.server(A), poll.backend("web").recent) == (None, Responses())


def test_each_response_has_the_estimated_time_unless_that_is_unknown():
    timed = server(3000, response_time=0.1)
    rates = rates_of({A: timed})
    recent = AssessedPoll(rates, WorkerView(servers={A: timed}), 1).server(A).recent
    assert (recent.timed, recent.seconds) == (3000, pytest.approx(300, rel=0.01))
    untimed = WorkerView(servers={A: replace(timed, response_time=None)})
    assert AssessedPoll(rates, untimed, 1).server(A).recent == Responses(3000)


def test_request_in_a_queue_or_without_a_header_is_no_unfinished_response():
    assert ServerView(Traffic.ACTIVE, requests=10, queued=3).unfinished_responses(waiting=2) == 5
