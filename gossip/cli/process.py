"""A process that runs a command line: its descriptors, its output, and a quick end."""

import errno
import gc
import os
import select
import sys
from collections.abc import Callable
from io import TextIOWrapper

INTERRUPTED = 130
"""Exit code after Ctrl-C."""
UNSUPPORTED_SYSTEM = 2
"""Exit code on a system that cannot run the program. As after a wrong setting, a restart does not help."""


def run_in_process(run: Callable[[], int]) -> int:
    """Call `run` in a process of its own and return its exit code."""
    _fill_closed_descriptors()
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, TextIOWrapper):
            # An old locale must not turn a member's name into a traceback.
            stream.reconfigure(errors="backslashreplace")
    code = run()
    # Otherwise the interpreter's last collections walk every module: an eighth of a short command's time.
    gc.freeze()
    return code


def run_on_linux(program: str, run: Callable[[], int]) -> int:
    """Call `run` and return its exit code; on a system without epoll or eventfd, print one line instead."""
    if _has_linux_calls():
        return run()
    sys.stderr.write(
        f"{program}: this system ({sys.platform}) lacks epoll or eventfd: "
        "run the program on Linux, for example in a container\n"
    )
    return UNSUPPORTED_SYSTEM


def _has_linux_calls() -> bool:
    try:
        select.epoll().close()
        os.close(os.eventfd(0))
    except AttributeError:
        return False
    except OSError as error:
        return error.errno != errno.ENOSYS  # other errors are reported where they matter
    return True


def _fill_closed_descriptors() -> None:
    """Open descriptors 0 to 2 if they are closed: otherwise a socket could be mistaken for the output.

    Writing to a closed standard output fails, as it should; writing to standard error is ignored.
    """
    for fd in (0, 1, 2):
        try:
            os.fstat(fd)
        except OSError:
            # The lowest free number is `fd`.
            os.open(os.devnull, os.O_WRONLY if fd == 2 else os.O_RDONLY)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)
