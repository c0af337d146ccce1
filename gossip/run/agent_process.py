"""Starts the agent as a child of the parent, and reads the agent's reports (`gossip.run.reports`)."""

import fcntl
import os

from gossip.run.actions import StartAgent
from gossip.run.application import send_signal
from gossip.run.spawn import CANNOT_EXECUTE, STDERR, STDOUT, print_error
from gossip.system.original_environment import LAUNCHER_VARIABLE
from gossip.system.signals import signal

REPORT_FD = 3
MAX_REPORT_BYTES = 4096
IMAGE_DEFAULTS = {"GOSSIP_SETTINGS_DIR": "/etc/gossip"}
"""Variables for an agent in /opt/gossip. An agent that is started by hand reads no file by default."""


class AgentProcess:
    """The current agent process, if there is one."""

    def __init__(self, program: list[str], environment: dict[str, str], log_fd: int) -> None:
        """`program` runs ``gossip`` if there is no launcher. The agent writes its log to `log_fd`."""
        launcher = os.environ.get(LAUNCHER_VARIABLE)
        self._program = [launcher] if launcher else program
        self._environment = IMAGE_DEFAULTS | environment if launcher else dict(environment)
        self._environment.pop("NOTIFY_SOCKET", None)  # the service manager waits for the application
        self._log_fd = log_fd
        self._reports: int | None = None
        self.pid: int | None = None

    def start(self, action: StartAgent) -> None:
        """Start an agent. Each of its reports raises SIGIO in this process.

        Raises:
            OSError: no process or pipe can be created.
        """
        options = ["--ready-fd", str(REPORT_FD), "--wait-for-port", str(action.port_timeout)]
        if action.needs_address:
            options.append("--wait-for-address")
        if action.needs_accept:
            options.append("--wait-for-accept")
        self._reports, report_sink = os.pipe()
        try:
            fcntl.fcntl(self._reports, fcntl.F_SETOWN, os.getpid())
            fcntl.fcntl(self._reports, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
            self.pid = os.fork()
            if self.pid == 0:
                self._execute([*self._program, "agent", *options], report_sink)
        finally:
            os.close(report_sink)

    def read_reports(self) -> list[str]:
        """Return the lines that have arrived. The agent writes each line at once, so none is partial."""
        if self._reports is None:
            return []
        try:
            return os.read(self._reports, MAX_REPORT_BYTES).decode().splitlines()
        except BlockingIOError:
            return []

    def rename(self, name: str) -> None:
        """Give the agents that start from now on the member name `name`."""
        self._environment["GOSSIP_NODE_NAME"] = name

    def send(self, number: int) -> None:
        """Send the agent a signal."""
        if self.pid is not None:
            send_signal(self.pid, number)

    def forget(self) -> None:
        """Ignore the current agent from now on, because it has exited or has been killed."""
        if self._reports is not None:
            os.close(self._reports)
        self._reports = None
        self.pid = None

    def _execute(self, arguments: list[str], report_sink: int) -> None:
        """Replace this forked process with the agent."""
        try:
            os.setsid()  # a terminal's signals are for the application
            _prefer_for_oom_kill()
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(self._log_fd, STDOUT)
            os.dup2(self._log_fd, STDERR)
            os.dup2(report_sink, REPORT_FD)
            for descriptor in _open_descriptors():  # the application's, such as an inherited listener
                if descriptor > REPORT_FD:
                    os.closerange(descriptor, descriptor + 1)
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            os.execve(arguments[0], arguments, self._environment)  # noqa: S606
        except OSError as error:
            print_error("gossip agent", f"cannot run '{arguments[0]}': {str(error.strerror).lower()}")
        finally:
            os._exit(CANNOT_EXECUTE)


def _prefer_for_oom_kill() -> None:
    """Make the kernel kill the agent before the application when memory runs out."""
    try:
        with open("/proc/self/oom_score_adj", "wb") as file:  # noqa: PTH123
            file.write(b"1000")
    except OSError:
        return


def _open_descriptors() -> list[int]:
    try:
        return [int(name) for name in os.listdir("/proc/self/fd")]  # noqa: PTH208
    except OSError:
        return []
