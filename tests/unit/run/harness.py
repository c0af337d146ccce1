"""Drives a supervisor on virtual time, as `gossip.run.parent` does with real processes."""

from enum import Enum, auto

from gossip.run import actions
from gossip.run.supervisor import NEVER, Supervisor

LEAVE_TIMEOUT = 7.5


class AgentState(Enum):
    ABSENT = auto()
    WAITING = auto()
    JOINING = auto()
    READY = auto()


class Scenario:
    """A supervisor and the state of its two processes. Each event returns its actions, without log lines."""

    def __init__(self, supervisor: Supervisor) -> None:
        self.supervisor = supervisor
        self.now = 100.0
        self.agent = AgentState.ABSENT
        self.is_application_running = True
        self.exit_code: int | None = None
        self.history: list[tuple[float, actions.Action]] = []
        self.wait(0)

    @property
    def messages(self) -> list[str]:
        return [action.message for action in self.performed(actions.Log)]

    def performed(self, kind: type) -> list:
        return [action for _, action in self.history if isinstance(action, kind)]

    def times_of(self, kind: type) -> list[float]:
        return [time for time, action in self.history if isinstance(action, kind)]

    def wait(self, seconds: float) -> list[tuple]:
        end = self.now + seconds
        done = []
        while self.exit_code is None and self.supervisor.deadline <= end:
            self.now = max(self.now, self.supervisor.deadline)
            done += self._perform(self.supervisor.handle_timeout(self.now))
        self.now = end
        assert self.exit_code is not None or self.supervisor.handle_timeout(self.now) == []
        return done

    def wait_for_timer(self) -> list[tuple]:
        assert self.supervisor.deadline != NEVER
        self.now = max(self.now, self.supervisor.deadline)
        return self.wait(0)

    def signal(self, number: int) -> list[tuple]:
        return self._perform(self.supervisor.handle_signal(number, self.now))

    def begin_join(self, *, is_serving: bool = True) -> None:
        self.agent = AgentState.JOINING
        self.supervisor.handle_agent_settings(LEAVE_TIMEOUT)
        if is_serving:
            self.supervisor.handle_serving()
        self.supervisor.handle_agent_joining()

    def become_ready(self) -> list[tuple]:
        self.agent = AgentState.READY
        return self._perform(self.supervisor.handle_agent_ready(self.now))

    def join(self, *, is_serving: bool = True) -> list[tuple]:
        self.begin_join(is_serving=is_serving)
        return self.become_ready()

    def exit_agent(self, code: int) -> list[tuple]:
        self.agent = AgentState.ABSENT
        return self._perform(self.supervisor.handle_agent_exit(code, self.now))

    def exit_application(self, code: int) -> list[tuple]:
        self.is_application_running = False
        return self._perform(self.supervisor.handle_application_exit(code, self.now))

    def _perform(self, todo: list[actions.Action]) -> list[tuple]:
        for action in todo:
            self.history.append((self.now, action))
            self._apply(action)
        visible = [action for action in todo if not isinstance(action, actions.Log)]
        return [(type(action), *vars(action).values()) for action in visible]

    def _apply(self, action: actions.Action) -> None:
        """Change the processes' state, and check that the action is possible in that state."""
        assert self.exit_code is None
        match action:
            case actions.StartAgent():
                assert self.agent is AgentState.ABSENT
                self.agent = AgentState.WAITING
            case actions.SignalAgent():
                assert self.agent is AgentState.READY, "an agent handles signals only when it is ready"
            case actions.KillAgent():
                assert self.agent is not AgentState.ABSENT
                self.agent = AgentState.ABSENT
            case actions.StartApplication():
                assert not self.is_application_running
                self.is_application_running = True
            case actions.StopApplication():
                assert self.is_application_running
                assert self.agent is AgentState.ABSENT, "the drain comes first"
            case actions.SignalApplication() | actions.KillApplication():
                assert self.is_application_running
            case actions.Exit():
                assert not self.is_application_running
                assert self.agent is AgentState.ABSENT
                self.exit_code = action.code


def joined(supervisor: Supervisor) -> Scenario:
    """Return a scenario in which the application serves and the agent is ready."""
    scenario = Scenario(supervisor)
    scenario.join()
    return scenario
