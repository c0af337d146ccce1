"""Which differences are marked, and how the servers' counters add up to a backend's facts."""

import pytest
from msgspec.structs import replace

from lb.policy.assessment import AssessedPoll
from lb.policy.error_rate import ErrorRates
from lb.policy.view import (
    AttemptCounters,
    BackendView,
    Responses,
    ServerName,
    ServerView,
    Traffic,
    WorkerView,
)
from lb.status.model import Measure
from lb.status.traffic_facts import backend_traffic, is_markedly_higher, server_traffic, value_of

A, B = ServerName("web", "a"), ServerName("web", "b")


def server(responses: int, response_time: float, requests: int = 0) -> ServerView:
    attempts = AttemptCounters(responses)
    return ServerView(
        Traffic.ACTIVE, responses=responses, response_time=response_time, requests=requests, attempts=attempts
    )


def facts_between(before, after, backend=None):
    """Return the facts about the backend and about each server."""
    rates = ErrorRates()
    rates.observe(WorkerView(servers=before))
    rates.observe(WorkerView(taken_at=1, servers=after, backends={"web": backend or BackendView()}))
    poll = AssessedPoll(rates, WorkerView(servers=after), 1)
    return {"web": backend_traffic("web", poll, rates)} | {name: server_traffic(name, poll) for name in after}


@pytest.mark.parametrize(
    ("these", "those", "is_marked"),
    [
        (Responses(5, 5), Responses(5), True),
        (Responses(50, 50), Responses(4), False),
        (Responses(1000, 50), Responses(1000), True),
        (Responses(10_000, 690), Responses(10_000, 200), False),
    ],
)
def test_share_differs_from_five_responses_and_five_percentage_points(these, those, is_marked):
    assert is_markedly_higher(Measure.ERRORS, these, those) is is_marked


@pytest.mark.parametrize(("seconds", "is_marked"), [(0.99, False), (1.0, True)])
def test_response_time_differs_once_it_is_twice_as_long(seconds, is_marked):
    these, those = (Responses(5, timed=1, seconds=each) for each in (seconds, 0.5))
    assert is_markedly_higher(Measure.RESPONSE_TIME, these, those) is is_marked


def test_no_share_exceeds_all_responses():
    assert value_of(Measure.ERRORS, Responses(5, 8)) == 1
    rejecting = replace(server(4, 0.1), client_errors=4, attempts=AttemptCounters(4, declined=4))
    web = facts_between({}, {A: rejecting}, BackendView(2))["web"]
    assert (web.responses, web.by_class["4xx"]) == (2, 2)


def test_tcp_server_has_no_facts():
    assert facts_between({}, {A: ServerView(Traffic.ACTIVE)})[A] is None


def test_response_time_of_a_backend_weighs_its_servers_by_their_traffic():
    web = facts_between({}, {A: server(3000, 0.1), B: server(1000, 0.5)})["web"]
    assert (web.response_time, web.is_time_upper_bound) == (0.2, False)


def test_stream_has_a_response_time_only_once_it_has_ended():
    idle, streaming, finished = server(1, 0.5), server(2, 0.5, requests=1), server(2, 0.7)
    assert facts_between({B: idle}, {A: server(1, 0.1), B: streaming})["web"].response_time == 0.1
    assert facts_between({B: streaming}, {B: finished})[B].response_time == 0.4


def test_response_time_of_a_backend_is_an_upper_bound_if_that_of_a_server_is():
    facts = facts_between({A: server(2000, 1.0)}, {A: server(2010, 0.981)})
    assert facts[A].is_time_upper_bound
    assert facts["web"].is_time_upper_bound
