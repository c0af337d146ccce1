"""The decisions in which ``init`` differs from ``gossip run``. Pure.

``init`` restarts the application, passes signals to the agent, kills an application that stops slowly, and
stops the container if the application or the agent keeps failing.
"""

from gossip.run.actions import Action, SignalAgent, StartApplication, log
from gossip.run.supervisor import ADDRESS_LOST, AGENT_FAILED, INVALID_SETTINGS, NEVER, Supervisor
from gossip.system.signals import SIGNALLED, signal

PORT_TIMEOUT = 10.0
"""Seconds after which the agent joins although the port is closed. Health checks keep traffic away."""
RESTART_DELAY = 1.0
FAILURE_WINDOW = 60.0
MAX_EXITS, MAX_AGENT_FAILURES = 6, 3
"""So many exits within `FAILURE_WINDOW` stop the container: of any kind, and of the agent with code 1."""


class _RecentExits:
    """Counts the exits within the last `FAILURE_WINDOW` seconds."""

    def __init__(self) -> None:
        self._times: list[float] = []

    def add(self, now: float) -> int:
        """Record an exit, and return the count."""
        self._times = [time for time in self._times if now - time < FAILURE_WINDOW]
        self._times.append(now)
        return len(self._times)


class InitSupervisor(Supervisor):
    """A `Supervisor` with the rules of ``init``."""

    def __init__(self, kill_timeout: float | None) -> None:
        """`kill_timeout` is the time between the application's SIGTERM and SIGKILL, or None for no limit."""
        super().__init__(signal.SIGTERM)
        self._port_timeout = PORT_TIMEOUT
        self._kill_timeout = NEVER if kill_timeout is None else kill_timeout
        self._start_application_at = NEVER
        self._application_exits = _RecentExits()
        self._agent_exits = _RecentExits()
        self._failed_agent_exits = _RecentExits()
        self._logs_stop = False

    @property
    def deadline(self) -> float:
        """The time at which to call `handle_timeout`, or `NEVER`."""
        return min(super().deadline, self._start_application_at)

    def handle_timeout(self, now: float) -> list[Action]:
        """Handle the timers that have expired."""
        if now < self._start_application_at:
            return super().handle_timeout(now)
        self._start_application_at = NEVER
        self._is_application_running = True
        return [StartApplication()]

    def handle_signal(self, number: int, now: float) -> list[Action]:
        """Stop on SIGTERM, SIGINT and SIGQUIT, and pass SIGHUP and SIGUSR1 to the agent."""
        if number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT) and self._stop_signal is None:
            return self._begin_logged_stop(now)
        if number in (signal.SIGHUP, signal.SIGUSR1) and self._agent_ready_since is not None:
            return [SignalAgent(number)]
        return []

    def handle_application_exit(self, code: int, now: float) -> list[Action]:
        """Restart the application, unless it was a successful one-off command or exits too often."""
        if self._stop_signal is not None:
            is_our_signal = code == SIGNALLED + signal.SIGTERM
            return super().handle_application_exit(0 if is_our_signal else code, now)
        if code == 0 and not self._has_served:
            return super().handle_application_exit(code, now)
        self._is_application_running = False
        if self._application_exits.add(now) < MAX_EXITS:
            self._start_application_at = now + RESTART_DELAY
            return [log.warning("the application exited: restarting it", exit_code=code)]
        self._application_exit_code = code
        line = log.error(
            "the application exited six times in a minute: stopping the container", exit_code=code
        )
        return [line, *self._begin_logged_stop(now)]

    def _give_up_on_agent(self, code: int, now: float) -> list[Action] | None:
        if code == ADDRESS_LOST:
            return None
        if code == INVALID_SETTINGS:
            line = log.error(
                "the agent cannot run with this configuration: stopping the container", exit_code=code
            )
        elif code == AGENT_FAILED and self._failed_agent_exits.add(now) >= MAX_AGENT_FAILURES:
            line = log.error(
                "the agent failed three times in a minute: stopping the container", exit_code=code
            )
        elif self._agent_exits.add(now) >= MAX_EXITS:
            line = log.error(
                "the agent crashed six times in a minute: stopping the container", exit_code=code
            )
        else:
            return None
        return [line, *self._abort(code, now)]

    def _restart_delay(self, ready_since: float | None, now: float) -> float:
        return min(super()._restart_delay(ready_since, now), RESTART_DELAY)

    def _begin_stop(self, number: int, now: float) -> list[Action]:
        self._start_application_at = NEVER
        return super()._begin_stop(number, now)

    def _begin_logged_stop(self, now: float) -> list[Action]:
        self._logs_stop = True
        line = log.info("stopping: the agent leaves, the application still serves")
        return [line, *self._begin_stop(signal.SIGTERM, now)]

    def _stop_application(self) -> list[Action]:
        lines = [log.info("stopping: the application finishes its requests")] if self._logs_stop else []
        return [*lines, *super()._stop_application()]

    def _exit(self) -> list[Action]:
        lines = [log.info("stopped", exit_code=self._application_exit_code)] if self._logs_stop else []
        return [*lines, *super()._exit()]
