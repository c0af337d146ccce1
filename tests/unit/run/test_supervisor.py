"""The rules of ``gossip run``, on virtual time."""

from signal import SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGWINCH

import pytest

from gossip.run.actions import (
    Exit,
    KillAgent,
    KillApplication,
    SignalAgent,
    SignalApplication,
    StartAgent,
    StopApplication,
)
from gossip.run.supervisor import (
    ABORT_TIMEOUT,
    ADDRESS_LOST,
    AGENT_FAILED,
    AGENT_LEFT,
    AGENT_MEMORY,
    EXIT_MARGIN,
    INVALID_SETTINGS,
    MEMORY_POLL_INTERVAL,
    NEVER,
    STABLE_AFTER,
    SURVIVAL_TIME,
    Supervisor,
)
from tests.unit.run.harness import LEAVE_TIMEOUT, Scenario, joined

KILLED = 137
DAY = 86_400


@pytest.fixture
def starting():
    return Scenario(Supervisor(SIGTERM))


@pytest.fixture
def serving():
    return joined(Supervisor(SIGTERM))


def restart_delay(scenario, code):
    """Let the agent exit, and return the seconds until the next agent starts."""
    exited_at = scenario.now
    scenario.exit_agent(code)
    assert [action[0] for action in scenario.wait_for_timer()] == [StartAgent]
    return scenario.now - exited_at


def test_first_agent_waits_for_the_port_without_a_timeout(starting):
    (start,) = starting.performed(StartAgent)
    assert (start.port_timeout, start.needs_address) == (NEVER, False)
    assert starting.wait(DAY) == []


@pytest.mark.parametrize("code", [0, 1, 127, KILLED])
def test_one_off_command_ends_at_once_with_its_exit_code(starting, code):
    assert starting.exit_application(code) == [(KillAgent,), (Exit, code)]
    assert starting.messages == []


def test_worker_gets_the_stop_signal_at_once(starting):
    assert starting.signal(SIGTERM) == [(KillAgent,), (StopApplication, SIGTERM)]


@pytest.mark.parametrize("number", [SIGTERM, SIGINT, SIGQUIT, SIGWINCH])
def test_stop_drains_and_then_sends_the_same_signal_and_waits(number):
    scenario = joined(Supervisor(SIGWINCH))
    assert scenario.signal(number) == [(SignalAgent, SIGTERM)]
    assert scenario.exit_agent(AGENT_LEFT) == [(StopApplication, number)]
    assert scenario.wait(SURVIVAL_TIME - 1) == []
    assert scenario.exit_application(3) == [(Exit, 3)]


@pytest.mark.parametrize("number", [SIGTERM, SIGQUIT])
def test_slow_shutdown_after_sigterm_or_the_configured_signal_never_rejoins(number):
    scenario = joined(Supervisor(SIGQUIT))
    scenario.signal(number)
    scenario.exit_agent(AGENT_LEFT)
    assert scenario.wait(DAY) == []


@pytest.mark.parametrize("number", [SIGINT, SIGQUIT])
def test_application_that_survives_its_signal_rejoins_every_time(serving, number):
    for _ in range(2):
        assert serving.signal(number) == [(SignalAgent, SIGTERM)]
        assert serving.exit_agent(AGENT_LEFT) == [(StopApplication, number)]
        assert serving.signal(number) == [(SignalApplication, number)]
        assert serving.wait(SURVIVAL_TIME - 1) == []
        assert serving.wait(1) == [(StartAgent, NEVER, False, True)]
        assert serving.join() == []
        assert serving.supervisor.is_healthy
    assert serving.messages == ["the application survived the signal: rejoining if its port is open"] * 2


def test_restarted_agent_needs_an_accepted_connection_only_until_the_survivor_has_served(serving):
    serving.signal(SIGQUIT)
    serving.exit_agent(AGENT_LEFT)
    serving.wait(SURVIVAL_TIME)
    serving.exit_agent(KILLED)
    serving.wait_for_timer()
    serving.join()
    serving.exit_agent(KILLED)
    serving.wait_for_timer()
    assert [start.needs_accept for start in serving.performed(StartAgent)] == [False, True, True, False]


def test_slow_shutdown_with_a_closed_port_ends_without_a_second_drain(serving):
    serving.signal(SIGQUIT)
    serving.exit_agent(AGENT_LEFT)
    serving.wait(DAY)
    assert serving.exit_application(0) == [(KillAgent,), (Exit, 0)]


def test_sigterm_during_the_drain_for_a_thread_dump_stops_the_application(serving):
    serving.signal(SIGQUIT)
    assert serving.signal(SIGTERM) == []
    assert serving.exit_agent(AGENT_LEFT) == [(StopApplication, SIGTERM)]
    assert serving.wait(DAY) == []


def test_sigterm_after_a_thread_dump_prevents_the_rejoin(serving):
    serving.signal(SIGQUIT)
    serving.exit_agent(AGENT_LEFT)
    assert serving.signal(SIGTERM) == [(SignalApplication, SIGTERM)]
    assert serving.wait(DAY) == []


def test_thread_dump_does_not_undo_gossip_leave(serving):
    serving.exit_agent(AGENT_LEFT)
    assert serving.signal(SIGQUIT) == [(StopApplication, SIGQUIT)]
    assert serving.wait(DAY) == []


def test_killed_agent_is_restarted_only_when_it_fits_into_memory(serving):
    serving.supervisor.handle_free_memory(AGENT_MEMORY - 1)
    serving.exit_agent(KILLED)
    assert serving.wait(600) == []
    assert serving.messages == ["the agent was killed: restarting it when memory is free"]
    serving.supervisor.handle_free_memory(AGENT_MEMORY)
    assert serving.wait(MEMORY_POLL_INTERVAL) == [(StartAgent, 0.0, False, False)]


def test_low_memory_delays_neither_an_agent_that_exited_by_itself_nor_a_stop(serving):
    serving.supervisor.handle_free_memory(0)
    assert restart_delay(serving, AGENT_FAILED) == 0
    serving.exit_agent(KILLED)
    assert serving.signal(SIGTERM) == [(StopApplication, SIGTERM)]


@pytest.mark.parametrize("number", [SIGHUP, SIGUSR1, SIGWINCH])
def test_other_signals_go_to_the_application_even_during_the_drain(serving, number):
    assert serving.signal(number) == [(SignalApplication, number)]
    serving.signal(SIGTERM)
    assert serving.signal(number) == [(SignalApplication, number)]


def test_repeated_stop_signal_is_dropped_during_the_drain_and_passed_on_after_it(serving):
    serving.signal(SIGTERM)
    assert serving.signal(SIGINT) == []
    assert serving.exit_agent(AGENT_LEFT) == [(StopApplication, SIGTERM)]
    assert serving.signal(SIGINT) == [(SignalApplication, SIGINT)]


def test_agent_leaves_when_the_application_exits(serving):
    assert serving.exit_application(5) == [(SignalAgent, SIGTERM)]
    assert serving.signal(SIGHUP) == []
    assert serving.exit_agent(AGENT_LEFT) == [(Exit, 5)]


def test_hung_agent_is_killed_after_its_leave_timeout(serving):
    serving.signal(SIGTERM)
    assert serving.wait(LEAVE_TIMEOUT) == []
    assert serving.wait(EXIT_MARGIN) == [(KillAgent,), (StopApplication, SIGTERM)]
    assert serving.messages == ["the agent did not leave in time: killing it"]


def test_stop_waits_for_an_agent_that_is_joining(starting):
    starting.begin_join()
    assert starting.signal(SIGTERM) == []
    assert starting.become_ready() == [(SignalAgent, SIGTERM)]


def test_stop_starts_a_dead_agent_for_the_drain(serving):
    serving.exit_agent(KILLED)
    assert serving.signal(SIGTERM) == [(StartAgent, 0.0, False, False)]
    assert serving.join() == [(SignalAgent, SIGTERM)]


def test_agent_that_was_ready_is_restarted_at_once_and_then_within_a_second(serving):
    delays = []
    for _ in range(10):
        delays.append(restart_delay(serving, KILLED))
        serving.join()
    assert delays == [0] + [1] * 9
    serving.wait(STABLE_AFTER)
    assert restart_delay(serving, KILLED) == 0


def test_agent_that_cannot_start_is_restarted_with_backoff(starting):
    assert [restart_delay(starting, AGENT_FAILED) for _ in range(8)] == [0, 1, 2, 4, 8, 15, 30, 30]


def test_agent_is_not_restarted_after_gossip_leave(serving):
    serving.exit_agent(AGENT_LEFT)
    assert serving.wait(DAY) == []
    assert serving.messages == ["the agent has left and is not restarted"]
    assert serving.signal(SIGTERM) == [(StopApplication, SIGTERM)]


def test_agent_that_lost_its_address_waits_for_a_new_one_and_does_not_delay_a_stop(serving):
    serving.exit_agent(ADDRESS_LOST)
    assert serving.wait(0) == [(StartAgent, 0.0, True, False)]
    assert serving.signal(SIGTERM) == [(KillAgent,), (StopApplication, SIGTERM)]


def test_invalid_settings_stop_the_application_with_its_stop_signal_and_exit_with_2():
    scenario = Scenario(Supervisor(SIGWINCH))
    assert scenario.exit_agent(INVALID_SETTINGS) == [(StopApplication, SIGWINCH)]
    assert scenario.wait(ABORT_TIMEOUT - 1) == []
    assert scenario.wait(1) == [(KillApplication,)]
    assert scenario.exit_application(KILLED) == [(Exit, 2)]
    assert scenario.messages == []


def test_settings_that_become_invalid_later_do_not_stop_the_application(serving):
    restart_delay(serving, KILLED)
    assert serving.exit_agent(INVALID_SETTINGS) == []
    assert serving.wait_for_timer() == [(StartAgent, 0.0, False, False)]


def test_container_is_healthy_from_the_agents_readiness_until_the_stop(starting):
    assert not starting.supervisor.is_healthy
    starting.join()
    assert starting.supervisor.is_healthy
    starting.signal(SIGTERM)
    assert not starting.supervisor.is_healthy


def test_signal_before_the_first_agent_stops_the_application_at_once():
    supervisor = Supervisor(SIGTERM)
    assert [type(action) for action in supervisor.handle_signal(SIGTERM, 1.0)] == [StopApplication]
    assert supervisor.deadline == NEVER


def test_dead_agent_is_not_started_for_an_application_that_has_exited(serving):
    serving.exit_agent(KILLED)
    assert serving.exit_application(1) == [(Exit, 1)]


def test_only_the_agent_after_a_lost_address_waits_for_an_address(serving):
    restart_delay(serving, ADDRESS_LOST)
    serving.join()
    restart_delay(serving, KILLED)
    assert [start.needs_address for start in serving.performed(StartAgent)] == [False, True, False]
    assert serving.messages == [
        "the agent lost its address: restarting it when there is a new one",
        "the agent exited: restarting it",
    ]
