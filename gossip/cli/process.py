"""Prepares the process for a command: SIGTERM, standard descriptors, output encoding and a fast exit."""

import gc
import os
import signal
import sys
from collections.abc import Callable
from io import TextIOWrapper

from gossip.system.signals import SIGNALLED

INTERRUPTED = 130
"""Exit code after Ctrl-C."""


def run_in_process(run: Callable[[], int]) -> int:
    """Call `run` as the main function of this process, and return its exit code.

    Leave slow imports to `run`, so that a SIGTERM during those imports ends the process.
    """
    _exit_on_sigterm_as_pid_1()
    _fill_closed_descriptors()
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            # In a non-UTF-8 locale, printing a member's name must not raise an exception.
            stream.reconfigure(errors="backslashreplace")
    code = run()
    _discard_unwritable_errors()
    # Skip the garbage collections at exit. They take an eighth of a short command's run time.
    gc.freeze()
    return code


def _exit_on_sigterm_as_pid_1() -> None:
    """Make SIGTERM end a container's first process, until a command installs its own handler.

    Linux discards a signal for which PID 1 has no handler. An agent that was stopped while it started would
    join the cluster, and then be killed without leaving.
    """
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(SIGNALLED + number))


def _discard_unwritable_errors() -> None:
    """Drop what standard error could not write. Python would otherwise replace the exit code with 120."""
    try:
        sys.stderr.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def _fill_closed_descriptors() -> None:
    """Open /dev/null on each of the descriptors 0 to 2 that is closed.

    Otherwise a socket could get that number and receive the output. Writing to a closed standard output still
    fails. Writes to a closed standard error are discarded.
    """
    for fd in (0, 1, 2):
        try:
            os.fstat(fd)
        except OSError:
            # open() returns the lowest free descriptor, which is `fd`.
            os.open(os.devnull, os.O_WRONLY if fd == 2 else os.O_RDONLY)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)
