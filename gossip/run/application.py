"""One run of the application: sends signals to its processes, and finds out when it has exited."""

import os
import time

from gossip.run.process_table import is_running, owner_of, read_processes
from gossip.run.recipients import Recipients
from gossip.system.signals import exit_code_of, signal

SHELL_EXIT_TIMEOUT = 1.0
"""Seconds to wait for a shell to die of SIGTERM. An interactive shell ignores that signal."""
EXIT_POLL_INTERVAL = 0.002


class Application:
    """The process `pid`, and after `stop` also the commands that ran under it if it was a shell.

    The parent adopts those commands when the shell exits, and then waits for them.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._watched = {pid}
        self._programs = {pid}
        self._background: list[int] = []  # they get SIGTERM when the programs have exited
        self._stop_signal = 0
        self._children_at_stop: list[int] = []
        self._returncode = 0

    @property
    def exit_code(self) -> int | None:
        """The exit code as a shell would report it, or None while the application runs."""
        if any(map(_is_child, self._watched)):
            return None
        return exit_code_of(self._returncode)

    def send(self, number: int) -> None:
        """Pass a signal on. A shell without a trap for it does not get it, because the shell would die."""
        if _is_child(self._pid):
            programs = Recipients(read_processes(self._pid), self._pid, number).programs
        else:
            programs = list(filter(_is_child, self._programs))
        for pid in programs:
            send_signal(pid, number)

    def stop(self, number: int) -> None:
        """Send the stop signal."""
        self._stop_signal = number
        if not _is_child(self._pid):  # an earlier stop has ended the shell, and its commands have survived
            self.send(number)
            return
        processes = read_processes(self._pid)
        self._children_at_stop = [process.pid for process in processes if process.parent == self._pid]
        self._stop(Recipients(processes, self._pid, number))

    def kill(self) -> None:
        """Send SIGKILL to the processes that the stop waits for."""
        for pid in filter(_is_child, self._watched):
            for process in read_processes(pid):
                send_signal(process.pid, signal.SIGKILL)
            send_signal(pid, signal.SIGKILL)  # in case there is no /proc

    def handle_exit(self, pid: int, returncode: int) -> None:
        """Note that the parent has reaped `pid`. A negative `returncode` is the signal that ended it."""
        if pid in self._programs:
            self._returncode = returncode
        self._watched.discard(pid)  # another process may get the ID
        if pid == self._pid and returncode == -self._stop_signal:
            # The signal killed a wrapper, such as bash with a trap on EXIT, so it was not passed on.
            for child in filter(_is_child, self._children_at_stop):
                if child not in self._watched:
                    self._stop(Recipients(read_processes(child), child, self._stop_signal))
        # A program needs its helpers while it shuts down, and it may survive the signal.
        if not any(map(_is_child, self._programs)):
            while self._background:
                send_signal(self._background.pop(), signal.SIGTERM)

    def _stop(self, recipients: Recipients) -> None:
        for pid, ending in recipients.shells:
            send_signal(pid, ending)
            if ending == signal.SIGTERM:
                # The dying shell could otherwise still collect the server's exit code.
                wait_for_exit(pid, time.monotonic() + SHELL_EXIT_TIMEOUT)
        for pid in recipients.programs:
            send_signal(pid, self._stop_signal)
        self._programs.update(recipients.programs)
        self._background += recipients.background
        shells = [pid for pid, _ in recipients.shells]
        found = [*shells, *recipients.programs, *recipients.background, *recipients.filters]
        self._watched.update(found)


def send_signal(pid: int, number: int) -> None:
    """Send a signal, unless the process has exited or this process may not signal it."""
    try:
        os.kill(pid, number)
    except PermissionError:
        _send_as_owner(pid, number)
    except OSError:
        return


def _send_as_owner(pid: int, number: int) -> None:
    """Signal an application that has switched to another user, in a container without CAP_KILL."""
    own_user = os.geteuid()
    try:
        owner, _ = owner_of(pid)
        os.seteuid(owner)
        try:
            os.kill(pid, number)
        finally:
            os.seteuid(own_user)
    except OSError:
        return


def wait_for_exit(pid: int, deadline: float) -> None:
    """Wait until the process has exited, or until the monotonic time `deadline`."""
    while is_running(pid) and time.monotonic() < deadline:
        time.sleep(EXIT_POLL_INTERVAL)


def _is_child(pid: int) -> bool:
    """Return whether `pid` is a child of this process that has not been reaped."""
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
