"""The parent's event loop: passes signals, exits and the agent's reports to a supervisor, and acts.

All signals are blocked, and the loop receives them one at a time. An exit arrives as SIGCHLD, a report as
SIGIO, and a timeout as SIGALRM.
"""

import os
import time

from gossip.run import actions, reports
from gossip.run.agent_process import AgentProcess
from gossip.run.application import Application
from gossip.run.container import ends_container, stop_handlers
from gossip.run.free_memory import free_memory
from gossip.run.health_marker import HealthMarker
from gossip.run.log_lines import LogWriter
from gossip.run.spawn import CANNOT_EXECUTE, STDERR, Command
from gossip.run.supervisor import Supervisor
from gossip.system.signals import exit_code_of, signal

PR_SET_CHILD_SUBREAPER = 36
SI_KERNEL = 0x80
"""The `si_code` of a signal from a terminal or a timer. A signal from `kill` or ``docker stop`` has 0."""
MIN_WAIT, MAX_WAIT = 1e-6, 3600.0
"""Limits of the timer in seconds. Zero would turn it off."""


class Parent:
    """Runs `supervisor` for the application that `command` has started as the process `pid`."""

    def __init__(
        self, supervisor: Supervisor, command: Command, pid: int, agent: AgentProcess, log: LogWriter
    ) -> None:
        self._supervisor = supervisor
        self._command = command
        self._application: Application | None = Application(pid)
        self._agent = agent
        self._log = log
        self._health = HealthMarker()
        self._exit_code: int | None = None

    def run(self) -> int:
        """Run until the supervisor decides to exit, and return the exit code."""
        _adopt_orphans()
        _fill_closed_descriptors()
        while self._exit_code is None:
            received = self._wait_for_signal()
            self._supervisor.handle_free_memory(free_memory())
            # Reports come first: whether the agent has joined decides how it is stopped.
            self._handle_reports()
            self._reap()
            if self._is_for_supervisor(received):
                self._perform(self._supervisor.handle_signal(received.si_signo, time.monotonic()))
            self._perform(self._supervisor.handle_timeout(time.monotonic()))
        if ends_container():
            stop_handlers()
        return self._exit_code

    def _wait_for_signal(self) -> "signal.struct_siginfo":
        """Wait for a signal, which is SIGALRM at the supervisor's deadline.

        Python's `sigtimedwait` returns uninitialized memory if the process was paused beyond the timeout.
        """
        timeout = self._supervisor.deadline - time.monotonic()
        signal.setitimer(signal.ITIMER_REAL, min(max(timeout, MIN_WAIT), MAX_WAIT))
        return signal.sigwaitinfo(self._command.handled_signals)

    def _is_for_supervisor(self, received: "signal.struct_siginfo") -> bool:
        if received.si_signo in (signal.SIGCHLD, signal.SIGIO):
            return False
        if received.si_pid == os.getpid():  # SIGPIPE or SIGXFSZ from writing the log
            return False
        if received.si_code != SI_KERNEL:
            return True
        if received.si_signo == signal.SIGALRM:
            return False
        if not self._command.shares_terminal:
            return True
        # The terminal has signalled the application too, except that a hangup goes to the session leader.
        return received.si_signo in (signal.SIGHUP, signal.SIGCONT) and os.getsid(0) == os.getpid()

    def _handle_reports(self) -> None:
        for line in self._agent.read_reports():
            name, *values = line.split(" ")
            if name == reports.SETTINGS:
                self._supervisor.handle_agent_settings(float(values[0]))
                self._log.is_json = values[1] == "json"
            elif name == reports.SERVING:
                self._supervisor.handle_serving()
            elif name == reports.JOINING:
                self._supervisor.handle_agent_joining()
            elif name == reports.RENAMED:
                self._agent.rename(" ".join(values))
            elif name == reports.READY:
                self._perform(self._supervisor.handle_agent_ready(time.monotonic()))

    def _reap(self) -> None:
        """Collect all children that have exited, including adopted orphans."""
        agent_code = None
        while (child := _exited_child()) is not None:
            pid, returncode = child
            if pid == self._agent.pid:
                agent_code = exit_code_of(returncode)
                self._handle_reports()
                self._agent.forget()
            elif self._application is not None:
                self._application.handle_exit(pid, returncode)
        code = None if self._application is None else self._application.exit_code
        if code is not None:
            self._application = None
        if agent_code is not None:
            self._perform(self._supervisor.handle_agent_exit(agent_code, time.monotonic()))
        if code is not None:
            self._perform(self._supervisor.handle_application_exit(code, time.monotonic()))

    def _perform(self, todo: list[actions.Action]) -> None:
        self._health.update(is_healthy=self._supervisor.is_healthy)
        for action in todo:
            if isinstance(action, actions.Log):
                self._log.write(action)
            elif isinstance(action, actions.Exit):
                self._exit_code = action.code
            elif isinstance(action, actions.StartAgent):
                self._start_agent(action)
            elif isinstance(action, actions.SignalAgent):
                self._agent.send(action.number)
            elif isinstance(action, actions.KillAgent):
                self._agent.send(signal.SIGKILL)
                self._agent.forget()
            elif isinstance(action, actions.StartApplication):
                self._start_application()
            elif self._application is not None:
                _signal_application(self._application, action)

    def _start_agent(self, action: actions.StartAgent) -> None:
        try:
            self._agent.start(action)
        except OSError:  # a limit on processes or memory, which may pass
            self._agent.forget()
            self._perform(self._supervisor.handle_agent_exit(CANNOT_EXECUTE, time.monotonic()))

    def _start_application(self) -> None:
        try:
            self._application = Application(self._command.start())
        except OSError:
            self._perform(self._supervisor.handle_application_exit(CANNOT_EXECUTE, time.monotonic()))


def _signal_application(
    application: Application,
    action: actions.SignalApplication | actions.StopApplication | actions.KillApplication,
) -> None:
    if isinstance(action, actions.SignalApplication):
        application.send(action.number)
    elif isinstance(action, actions.StopApplication):
        application.stop(action.number)
    else:
        application.kill()


def _exited_child() -> tuple[int, int] | None:
    """Reap one child. Return its process ID, and its exit code or the negative number of its signal."""
    try:
        pid, status = os.waitpid(-1, os.WNOHANG)
    except ChildProcessError:
        return None
    return (pid, os.waitstatus_to_exitcode(status)) if pid else None


def _adopt_orphans() -> None:
    """Become the parent of the application's orphans, as the first process of a container already is."""
    if os.getpid() != 1:
        import ctypes  # costs memory that a container's first process can save

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _fill_closed_descriptors() -> None:
    """Keep the parent's pipes off closed standard descriptors. The application still finds them closed."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= STDERR:
        pass
    os.close(descriptor)
