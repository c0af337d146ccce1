"""Runs the command of a deploy, and keeps track of the processes that it starts.

The command stays in this process's group, so that it can use the terminal, as ``sudo`` does. This process
adopts the command's orphans. A process that has left the group, as a daemon does, is not waited for.

If the output of this process is a pipe or a socket, the command writes through a relay. When the reader goes
away, as when an ssh connection drops, the relay discards the rest, so the command is not killed by SIGPIPE.
The relay is a process of its own, because a daemon that the command starts may keep writing after the deploy.
"""

import ctypes
import os
import select
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress

from gossip.errors import os_reason
from gossip.system.backoff import Backoff
from gossip.system.original_environment import current_environment
from gossip.system.signals import exit_code_of

DEPLOY_VARIABLE = "INSIDE_GOSSIP_DEPLOY"
"""The environment variable that gives the command the ID of its deploy."""
PR_SET_CHILD_SUBREAPER = 36
POLL_BACKOFF = Backoff(0.001, 0.02)
STDOUT, STDERR = 1, 2
_RELAY = """\
import os, select
while data := os.read(0, 65536):
    try:
        while data:
            select.select([], [1], [])
            data = data[os.write(1, data):]
    except OSError:
        pass
"""


class ChildCommand:
    """One command. If `keeps_stdout_clean`, its standard output goes to standard error."""

    def __init__(self, arguments: Sequence[str], deploy_id: str, *, keeps_stdout_clean: bool = False) -> None:
        self._arguments = arguments
        self._environ = {**current_environment(), DEPLOY_VARIABLE: deploy_id}
        self._stdout = STDERR if keeps_stdout_clean else STDOUT
        self._process: subprocess.Popen[bytes] | None = None
        self._exit_code: int | None = None

    @property
    def is_running(self) -> bool:
        """Whether the command has been started, and its exit has not been seen yet."""
        return self._process is not None and self._exit_code is None

    def start(self) -> str:
        """Start the command. Return why that failed, or ""."""
        with suppress(OSError, AttributeError):  # without this, only the command itself is waited for
            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            with ExitStack() as relays:
                stderr = _protected(STDERR, relays)
                stdout = stderr if _is_same_file(self._stdout, STDERR) else _protected(STDOUT, relays)
                self._process = subprocess.Popen(  # noqa: S603
                    self._arguments, env=self._environ, stdout=stdout, stderr=stderr
                )
        except OSError as error:
            return f"cannot run {self._arguments[0]}: {os_reason(error)}"
        return ""

    def wait(self, seconds: float) -> int | None:
        """Return the exit code as a shell would, or None if the command is still running after `seconds`."""
        deadline, polls = time.monotonic() + seconds, 0
        while self._reap() is None and time.monotonic() < deadline:
            polls += 1
            time.sleep(POLL_BACKOFF.delay(polls))
        return self._exit_code

    def terminate(self) -> None:
        """Send SIGTERM to the command."""
        if self._process is not None and self.is_running:
            os.kill(self._process.pid, signal.SIGTERM)

    def poll_leftovers(self) -> bool:
        """Reap exited children, and return whether a child is still running in this process's group."""
        self._reap()
        try:
            os.waitid(os.P_PGID, os.getpgrp(), os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        return True

    def _reap(self) -> int | None:
        """Collect all children that have exited. A script may be waiting for an adopted one to disappear."""
        with suppress(ChildProcessError):
            while (found := os.waitpid(-1, os.WNOHANG))[0]:
                if self._process is not None and found[0] == self._process.pid:
                    code = self._process.returncode = os.waitstatus_to_exitcode(found[1])
                    self._exit_code = exit_code_of(code)
        return self._exit_code


def is_output_closed() -> bool:
    """Return whether standard output or standard error is a pipe or a socket that has lost its reader."""
    poller = select.poll()
    for descriptor in filter(_can_be_closed, (STDOUT, STDERR)):
        poller.register(descriptor, select.POLLERR | select.POLLHUP)
    return bool(poller.poll(0))


def _can_be_closed(descriptor: int) -> bool:
    with suppress(OSError):
        mode = os.fstat(descriptor).st_mode
        return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)
    return False


def _is_same_file(first: int, second: int) -> bool:
    with suppress(OSError):
        return os.path.sameopenfile(first, second)
    return False


def _protected(descriptor: int, relays: ExitStack) -> int:
    """Return a descriptor that leads to `descriptor`, and that accepts output even without a reader."""
    if not _can_be_closed(descriptor):
        return descriptor
    source, sink = os.pipe()
    for end in (source, sink):
        relays.callback(os.close, end)
    subprocess.Popen(  # noqa: S603
        [sys.executable, "-I", "-S", "-c", _RELAY],
        stdin=source,
        stdout=descriptor,
        stderr=subprocess.DEVNULL,
        start_new_session=True,  # so that it gets no Ctrl-C, and is not among the command's leftovers
    )
    return sink
