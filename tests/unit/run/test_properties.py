"""What holds for the supervisors in every order of events. `Scenario` also checks each action's state."""

from signal import SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGWINCH

from hypothesis import given
from hypothesis import strategies as st

from gossip.run.actions import (
    KillApplication,
    SignalAgent,
    SignalApplication,
    StartApplication,
    StopApplication,
)
from gossip.run.init_supervisor import InitSupervisor
from gossip.run.supervisor import EXIT_MARGIN, INVALID_SETTINGS, RESTART_DELAYS, Supervisor
from tests.unit.run.harness import LEAVE_TIMEOUT, AgentState, Scenario, joined

STOP_SIGNALS = st.sampled_from([SIGTERM, SIGINT, SIGQUIT])
STEPS = st.tuples(st.just("step"), st.booleans())
WAITS = st.tuples(st.just("wait"), st.sampled_from([0, 0.5, 1, 5, 30]))
CRASHES = st.tuples(st.just("agent"), st.sampled_from([1, 3, 137]))
AGENT_EXITS = st.tuples(st.just("agent"), st.sampled_from([0, 1, INVALID_SETTINGS, 3, 137]))
APPLICATION_EXITS = st.tuples(st.just("application"), st.sampled_from([0, 1, 143]))
OTHER_SIGNALS = st.tuples(st.just("signal"), st.sampled_from([SIGHUP, SIGUSR1, SIGWINCH]))
STOPS = st.tuples(st.just("signal"), STOP_SIGNALS)
WITHOUT_STOP = st.lists(st.one_of(STEPS, WAITS, CRASHES, OTHER_SIGNALS), max_size=30)
ANY_EVENTS = st.lists(
    st.one_of(STEPS, WAITS, CRASHES, AGENT_EXITS, APPLICATION_EXITS, OTHER_SIGNALS, STOPS), max_size=40
)
SUPERVISORS = st.builds(Supervisor, st.just(SIGTERM)) | st.builds(InitSupervisor, st.just(1.4))


def play(scenario, events):
    """Apply those events that are possible when their turn comes."""
    for kind, value in events:
        if scenario.exit_code is not None:
            break
        if kind == "wait":
            scenario.wait(value)
        elif kind == "signal":
            scenario.signal(value)
        elif kind == "step" and scenario.agent is AgentState.WAITING:
            scenario.begin_join(is_serving=value)
        elif kind == "step" and scenario.agent is AgentState.JOINING:
            scenario.become_ready()
        elif kind == "agent" and scenario.agent is not AgentState.ABSENT:
            scenario.exit_agent(value)
        elif kind == "application" and scenario.is_application_running:
            scenario.exit_application(value)
    return scenario


@given(SUPERVISORS, ANY_EVENTS)
def test_every_stop_ends_in_time_and_signals_each_process_at_most_once(supervisor, events):
    scenario = play(Scenario(supervisor), [*events, ("signal", SIGTERM)])
    scenario.wait(LEAVE_TIMEOUT + EXIT_MARGIN)
    if scenario.is_application_running:
        assert scenario.performed(StopApplication)
        scenario.exit_application(0)
    assert scenario.exit_code is not None
    stops = 1 + sum("survived" in message for message in scenario.messages)
    assert len(scenario.performed(StopApplication)) <= stops
    assert [action.number for action in scenario.performed(SignalAgent)].count(SIGTERM) <= stops


@given(WITHOUT_STOP)
def test_crashing_agent_never_affects_the_application_and_always_returns(events):
    scenario = play(Scenario(Supervisor(SIGTERM)), events)
    scenario.wait(max(RESTART_DELAYS))
    assert scenario.agent is not AgentState.ABSENT
    assert not scenario.performed(StopApplication | KillApplication | StartApplication)
    sent = [number for kind, number in events if kind == "signal"]
    assert [action.number for action in scenario.performed(SignalApplication)] == sent


@given(WITHOUT_STOP, STOP_SIGNALS, ANY_EVENTS)
def test_application_gets_the_first_stop_signal_and_is_never_killed_or_restarted(before, number, after):
    scenario = play(joined(Supervisor(number)), [*before, ("signal", number), *after, ("wait", 3600)])
    assert {action.number for action in scenario.performed(StopApplication)} <= {number}
    assert not scenario.performed(KillApplication | StartApplication)


@given(WITHOUT_STOP, st.integers(0, 255), ANY_EVENTS)
def test_exit_code_is_the_applications(before, code, after):
    scenario = play(joined(Supervisor(SIGTERM)), [*before, ("application", code), *after, ("wait", 30)])
    assert scenario.exit_code == code
