"""The timing of the simulated HAProxy's health checks, and the counters of its servers."""

from random import Random

import pytest

from gossip.sim.schedule import Schedule
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.policy.view import AttemptCounters, CheckState, Traffic
from lb.sim.haproxy import CHECK_TIMEOUT, MAX_SPREAD, TCP_RETRY, SimulatedHAProxy
from lb.sim.servers import ConnectFailure, Outcome
from lb.sim.worker_server import DOWNINTER, FALL, FASTINTER, INTER, WorkerServer

PLAN = make_plan([Registration("web", "web-1", "10.0.0.1", 80, 100)], PlanConfig()).plan
[SERVER] = PLAN.servers


@pytest.mark.parametrize(
    ("second_syn", "duration", "result"),
    [
        (ConnectFailure.SILENT, CHECK_TIMEOUT, CheckState.UNREACHABLE),
        (ConnectFailure.REFUSED, TCP_RETRY, CheckState.REFUSED),
    ],
)
def test_check_repeats_a_lost_syn_within_its_timeout(second_syn, duration, result):
    schedule, responses = Schedule(), iter([ConnectFailure.SILENT, second_syn])
    haproxy = SimulatedHAProxy(schedule, Random(0), lambda _address: next(responses))
    haproxy.change(PLAN)
    haproxy.reload()
    for time, expected in (duration - MAX_SPREAD, CheckState.PENDING), (duration + MAX_SPREAD, result):
        schedule.run(time)
        assert haproxy.view(time).servers[SERVER.full_name].check.state is expected


def test_only_consecutive_failures_mark_a_checked_server_down():
    server = WorkerServer(SERVER, 0.0, is_up=True)
    for _ in range(2):
        server.record_check(None)
        assert server.check_delay == INTER
        for _ in range(FALL - 1):
            server.record_check(ConnectFailure.UNHEALTHY)
        assert (server.traffic, server.check_delay) == (Traffic.ACTIVE, FASTINTER)
        assert server.view(0, 0.0).check.is_changing
    server.record_check(ConnectFailure.UNHEALTHY)
    assert (server.traffic, server.check_delay) == (Traffic.DOWN, DOWNINTER)


@pytest.mark.parametrize(
    ("outcome", "responses", "counters"),
    [
        (Outcome.SUCCESS, 1, {}),
        (Outcome.ERROR, 1, {}),
        (Outcome.TRUNCATED, 1, {"faults": 1, "server_aborts": 1}),
        (Outcome.NO_CONNECTION, 0, {"faults": 1}),
        (Outcome.CLOSED, 0, {"faults": 1}),
        (Outcome.TIMED_OUT, 0, {"faults": 1}),
        (Outcome.ABANDONED, 0, {"client_aborts": 1}),
    ],
)
def test_each_outcome_has_its_counters(outcome, responses, counters):
    server = WorkerServer(SERVER, 0.0, is_up=True)
    server.in_flight = 2
    server.end_attempt(outcome)
    view = server.view(0, 0.0)
    assert view.responses == responses
    assert view.attempts == AttemptCounters(started=2, **counters)
