"""The rules of ``init`` that were released, on virtual time."""

from signal import SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2

import pytest

from gossip.run.actions import (
    Exit,
    KillAgent,
    KillApplication,
    SignalAgent,
    StartAgent,
    StartApplication,
    StopApplication,
)
from gossip.run.init_supervisor import FAILURE_WINDOW, InitSupervisor
from gossip.run.supervisor import ADDRESS_LOST, AGENT_FAILED, AGENT_LEFT, INVALID_SETTINGS
from tests.unit.run.harness import Scenario, joined

KILLED, TERMINATED = 137, 143


@pytest.fixture
def starting():
    return Scenario(InitSupervisor(kill_timeout=1.5))


@pytest.fixture
def serving():
    return joined(InitSupervisor(kill_timeout=1.5))


def test_agent_joins_after_ten_seconds_even_if_the_port_is_closed(starting):
    (start,) = starting.performed(StartAgent)
    assert start.port_timeout == 10


@pytest.mark.parametrize("number", [SIGTERM, SIGINT, SIGQUIT])
def test_stop_drains_and_sends_sigterm_and_kills_after_the_timeout(serving, number):
    assert serving.signal(number) == [(SignalAgent, SIGTERM)]
    assert serving.exit_agent(AGENT_LEFT) == [(StopApplication, SIGTERM)]
    assert serving.wait(1.25) == []
    assert serving.wait(0.25) == [(KillApplication,)]
    assert serving.exit_application(KILLED) == [(Exit, KILLED)]
    assert serving.messages == [
        "stopping: the agent leaves, the application still serves",
        "stopping: the application finishes its requests",
        "stopped",
    ]


def test_slow_application_gets_one_sigterm_and_may_exit_by_it_with_code_0():
    scenario = joined(InitSupervisor(kill_timeout=None))
    scenario.signal(SIGTERM)
    scenario.exit_agent(AGENT_LEFT)
    assert scenario.signal(SIGTERM) == []
    assert scenario.wait(3600) == []
    assert scenario.exit_application(TERMINATED) == [(Exit, 0)]


@pytest.mark.parametrize("number", [SIGHUP, SIGUSR1])
def test_agents_signals_go_to_the_agent_once_it_is_ready(starting, number):
    assert starting.signal(number) == []
    starting.join()
    assert starting.signal(number) == [(SignalAgent, number)]
    assert starting.signal(SIGUSR2) == []


def test_successful_command_that_never_served_runs_once(starting):
    assert starting.exit_application(0) == [(KillAgent,), (Exit, 0)]
    assert starting.messages == []


@pytest.mark.parametrize("code", [0, 7])
def test_server_is_restarted_after_a_second_until_its_sixth_exit_in_a_minute(serving, code):
    for _ in range(5):
        assert serving.exit_application(code) == []
        assert serving.wait(0.75) == []
        assert serving.wait(0.25) == [(StartApplication,)]
    assert serving.exit_application(code) == [(SignalAgent, SIGTERM)]
    assert serving.exit_agent(AGENT_LEFT) == [(Exit, code)]


def test_rare_exits_never_stop_the_container(serving):
    for _ in range(20):
        serving.exit_application(1)
        assert serving.wait(FAILURE_WINDOW / 5) == [(StartApplication,)]


def test_stop_cancels_the_restart_of_the_application(serving):
    serving.exit_application(1)
    serving.signal(SIGTERM)
    assert serving.wait(2) == []
    assert serving.exit_agent(AGENT_LEFT) == [(Exit, 0)]


@pytest.mark.parametrize(("code", "exits"), [(INVALID_SETTINGS, 1), (AGENT_FAILED, 3), (KILLED, 6)])
def test_agent_that_keeps_failing_stops_the_container_with_its_exit_code(starting, code, exits):
    for _ in range(exits - 1):
        starting.exit_agent(code)
        assert starting.wait(1) == [(StartAgent, 10.0, False, False)]
    assert starting.exit_agent(code) == [(StopApplication, SIGTERM)]
    assert starting.messages[-1].endswith("stopping the container")
    assert starting.exit_application(TERMINATED) == [(Exit, code)]


def test_lost_address_is_not_a_failure(serving):
    for _ in range(10):
        serving.exit_agent(ADDRESS_LOST)
        assert serving.wait(1) == [(StartAgent, 0.0, True, False)]
        serving.join()
