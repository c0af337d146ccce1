"""The decisions of ``gossip run``: events and the time go in, and actions come out. Pure.

The application is already running when a `Supervisor` starts. The agent waits for the application's port,
joins, and becomes ready. If the agent dies, it is restarted and the application does not notice.

A stop begins with a stop signal, or with the application's exit. It has three steps:

1. The agent leaves the cluster, which drains the application. An agent that has never joined is killed
   instead, so that a one-off command ends at once. If the cluster knows this member but its agent is just
   restarting, the step waits for that agent, because only an agent can ask for the drain.
2. The application gets the stop signal, once.
3. The parent exits when the application has exited.

SIGINT and SIGQUIT do not stop every application: a JVM answers SIGQUIT with a thread dump. If the application
survives such a signal, the stop is cancelled. A new agent then waits until the application accepts a
connection, because an application that shuts down slowly may keep its port open.
"""

from gossip.run.actions import (
    Action,
    Exit,
    KillAgent,
    KillApplication,
    SignalAgent,
    SignalApplication,
    StartAgent,
    StopApplication,
    log,
)
from gossip.system.signals import SIGNALLED, signal

NEVER = float("inf")
AGENT_LEFT, AGENT_FAILED, INVALID_SETTINGS, ADDRESS_LOST = 0, 1, 2, 3
"""The exit codes of ``gossip agent``."""
RESTART_DELAYS = (0.0, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
"""Seconds before the agent is restarted, by the number of its earlier consecutive failures."""
MEMBER_RESTART_DELAY = 1.0
"""The longest delay for an agent that was ready. It must return before the cluster declares it failed."""
STABLE_AFTER = 10.0
"""Seconds for which an agent must have been ready, so that its earlier failures no longer count."""
EXIT_MARGIN = 1.0
"""Seconds that an agent gets beyond its leave timeout before it is killed."""
ABORT_TIMEOUT = 10.0
"""Seconds between the stop signal and SIGKILL after invalid settings, when Docker's timeout does not run."""
SURVIVAL_TIME = 15.0
"""Seconds after SIGINT or SIGQUIT at which the application has survived it. Docker's stop timeout is ten."""
AGENT_KILLED = SIGNALLED + signal.SIGKILL
AGENT_MEMORY = 32 * 2**20
"""Bytes that must be free before a killed agent is restarted. With less, the kernel would keep evicting the
application's code to make room."""
MEMORY_POLL_INTERVAL = 1.0


class Supervisor:
    """Decides when the agent runs, and when the application gets a signal. Times are in seconds."""

    def __init__(self, stop_signal: int) -> None:
        """`stop_signal` stops the application, as SIGTERM, SIGINT and SIGQUIT do."""
        self._default_stop_signal = stop_signal
        self._port_timeout = NEVER
        self._kill_timeout = NEVER

        self._is_application_running = True
        self._application_exit_code = 0
        self._is_application_stopping = False
        self._may_be_stopping = False  # it has survived a signal, and has not accepted a connection since
        self._kill_application_at = NEVER

        self._is_agent_running = False
        self._agent_ready_since: float | None = None
        self._is_agent_leaving = False
        self._agent_failures = 0
        self._start_agent_at = 0.0
        self._kill_agent_at = NEVER
        self._leave_timeout = 0.0
        self._has_been_ready = False
        self._has_served = False
        self._has_lost_address = False
        self._is_member = False  # the cluster may list this member as alive
        self._has_left = False  # an operator has run `gossip leave`
        self._was_agent_killed = False
        self._is_memory_low = False

        self._stop_signal: int | None = None
        self._cancel_stop_at = NEVER
        self._failure_code: int | None = None

    @property
    def deadline(self) -> float:
        """The time at which to call `handle_timeout`, or `NEVER`. The first call starts the agent."""
        return min(self._start_agent_at, self._kill_agent_at, self._kill_application_at, self._cancel_stop_at)

    @property
    def is_healthy(self) -> bool:
        """Whether the agent is ready and no stop has begun."""
        return self._agent_ready_since is not None and self._stop_signal is None

    @property
    def _waits_for_memory(self) -> bool:
        return self._was_agent_killed and self._is_memory_low

    def handle_free_memory(self, size: float) -> None:
        """Note how many bytes the container can still allocate."""
        self._is_memory_low = size < AGENT_MEMORY

    def handle_timeout(self, now: float) -> list[Action]:
        """Handle the timers that have expired."""
        if now >= self._start_agent_at:
            if self._waits_for_memory:
                self._start_agent_at = now + MEMORY_POLL_INTERVAL
                return []
            return [self._start_agent()]
        if now >= self._cancel_stop_at:
            return self._cancel_stop(now)
        if now >= self._kill_agent_at:
            warning = log.warning("the agent did not leave in time: killing it")
            return [warning, self._kill_agent(), *self._continue_stop(now)]
        if now >= self._kill_application_at:
            self._kill_application_at = NEVER
            return [KillApplication()]
        return []

    def handle_signal(self, number: int, now: float) -> list[Action]:
        """Handle a signal that the parent has received and the application has not."""
        if self._is_final(number) and self._can_cancel_stop():
            self._stop_signal = number
            self._cancel_stop_at = NEVER
        is_stop = self._is_final(number) or number in (signal.SIGINT, signal.SIGQUIT)
        if is_stop and not self._is_application_stopping:
            return self._begin_stop(number, now)
        return [SignalApplication(number)] if self._is_application_running else []

    def handle_application_exit(self, code: int, now: float) -> list[Action]:
        """Handle the application's exit. `code` is 128 + N after signal N."""
        self._is_application_running = False
        self._application_exit_code = code
        if self._stop_signal is None:
            return self._begin_stop(self._default_stop_signal, now)
        return self._continue_stop(now)

    def handle_agent_settings(self, leave_timeout: float) -> None:
        """Note how long the agent's leave may take."""
        self._leave_timeout = leave_timeout

    def handle_serving(self) -> None:
        """Note that a port of the application accepts connections."""
        self._has_served = True
        self._may_be_stopping = False

    def handle_agent_joining(self) -> None:
        """Note that the agent no longer waits, so that it must leave before it exits."""
        self._is_member = True
        self._has_lost_address = False
        self._port_timeout = 0.0  # a restarted agent must refute the suspicion without delay

    def handle_agent_ready(self, now: float) -> list[Action]:
        """Handle the agent's readiness notification."""
        self._agent_ready_since = now
        self._has_been_ready = True
        return [] if self._stop_signal is None else self._continue_stop(now)

    def handle_agent_exit(self, code: int, now: float) -> list[Action]:
        """Handle the agent's exit. `code` is 128 + N after signal N."""
        ready_since = self._agent_ready_since
        self._forget_agent()
        self._was_agent_killed = code == AGENT_KILLED
        if self._stop_signal is not None:
            return self._continue_stop(now)
        if code == AGENT_LEFT:
            self._has_left = True
            return [log.info("the agent has left and is not restarted")]
        if (actions := self._give_up_on_agent(code, now)) is not None:
            return actions
        self._start_agent_at = now + self._restart_delay(ready_since, now)
        if code == ADDRESS_LOST:
            self._is_member = False
            self._has_lost_address = True
            return [log.warning("the agent lost its address: restarting it when there is a new one")]
        if self._waits_for_memory:
            return [
                log.warning(
                    "the agent was killed: restarting it when memory is free", needed_bytes=AGENT_MEMORY
                )
            ]
        return [log.warning("the agent exited: restarting it", exit_code=code)]

    def _give_up_on_agent(self, code: int, now: float) -> list[Action] | None:
        """Begin a stop if the agent's exit with `code` calls for one. Return None to restart the agent."""
        if code != INVALID_SETTINGS or self._has_been_ready:
            return None
        self._kill_timeout = ABORT_TIMEOUT
        return self._abort(code, now)  # the agent has printed the reason

    def _restart_delay(self, ready_since: float | None, now: float) -> float:
        if ready_since is not None and now - ready_since >= STABLE_AFTER:
            self._agent_failures = 0
        delay = RESTART_DELAYS[min(self._agent_failures, len(RESTART_DELAYS) - 1)]
        self._agent_failures += 1
        return delay if ready_since is None else min(delay, MEMBER_RESTART_DELAY)

    def _start_agent(self) -> Action:
        self._start_agent_at = NEVER
        self._is_agent_running = True
        return StartAgent(
            self._port_timeout, needs_address=self._has_lost_address, needs_accept=self._may_be_stopping
        )

    def _kill_agent(self) -> Action:
        self._forget_agent()
        return KillAgent()

    def _forget_agent(self) -> None:
        self._is_agent_running = False
        self._agent_ready_since = None
        self._is_agent_leaving = False
        self._kill_agent_at = NEVER

    def _abort(self, code: int, now: float) -> list[Action]:
        """Stop the application because the agent cannot run, and exit with `code`."""
        self._failure_code = code
        return self._begin_stop(self._default_stop_signal, now)

    def _begin_stop(self, number: int, now: float) -> list[Action]:
        if self._stop_signal is not None:
            return []
        self._stop_signal = number
        actions: list[Action] = []
        can_restart = self._start_agent_at != NEVER and not self._waits_for_memory
        self._start_agent_at = NEVER
        if can_restart and self._is_member and self._is_application_running:
            actions.append(self._start_agent())
        if self._is_agent_running and not self._is_member:
            actions.append(self._kill_agent())
        if self._is_agent_running:
            self._kill_agent_at = now + self._leave_timeout + EXIT_MARGIN
        return [*actions, *self._continue_stop(now)]

    def _continue_stop(self, now: float) -> list[Action]:
        """Take the next step of a stop, if the previous step has finished."""
        if self._is_agent_running:
            if self._agent_ready_since is None or self._is_agent_leaving:
                return []
            self._is_agent_leaving = True
            return [SignalAgent(signal.SIGTERM)]
        if not self._is_application_running:
            return self._exit()
        self._is_application_stopping = True
        self._kill_application_at = now + self._kill_timeout
        if self._can_cancel_stop() and not self._has_left:
            self._cancel_stop_at = now + SURVIVAL_TIME
        return self._stop_application()

    def _is_final(self, number: int) -> bool:
        """Return whether a signal always means a stop, however long the application takes to exit."""
        return number in (signal.SIGTERM, self._default_stop_signal)

    def _can_cancel_stop(self) -> bool:
        return self._stop_signal is not None and not self._is_final(self._stop_signal)

    def _cancel_stop(self, now: float) -> list[Action]:
        self._cancel_stop_at = NEVER
        self._stop_signal = None
        self._is_application_stopping = False
        self._may_be_stopping = True
        self._is_member = False
        self._port_timeout = NEVER
        self._start_agent_at = now
        return [log.info("the application survived the signal: rejoining if its port is open")]

    def _stop_application(self) -> list[Action]:
        assert self._stop_signal is not None
        return [StopApplication(self._stop_signal)]

    def _exit(self) -> list[Action]:
        return [Exit(self._application_exit_code if self._failure_code is None else self._failure_code)]
