"""A program: runs one command line, and turns every outcome into an exit code.

Exit codes: 0 done; 1 failed, or the agent is unreachable; 2 wrong usage or configuration; 130 interrupted.
Both `gossip` and `gossip-lb` end here.
"""

import errno
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from io import UnsupportedOperation
from pathlib import Path
from typing import TypeVar

import click

from gossip.cli.process import INTERRUPTED, run_in_process, run_on_linux
from gossip.errors import (
    CommandFailedError,
    ConfigError,
    GossipError,
    LocalProtocolError,
    is_transient,
    os_reason,
)
from gossip.escape import one_line
from gossip.journald import format_fatal_error

DONE, FAILED, MISUSED = 0, 1, 2
OUTPUT_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF, errno.EPIPE)
"""Errors caused by the output, unless they name a file."""
MAX_COMPLAINT = 2000
"""Characters of an error that are shown."""

_Decorated = TypeVar("_Decorated", bound=Callable[..., object])


def version_option(show: Callable[[], None]) -> Callable[[_Decorated], _Decorated]:
    """Return the flag ``--version`` of a program, which calls `show` and does nothing else."""

    def show_and_exit(ctx: click.Context, _param: click.Parameter, wanted: bool) -> None:
        if wanted and not ctx.resilient_parsing:
            show()
            ctx.exit()

    return click.option(
        "-v",
        "--version",
        is_flag=True,
        is_eager=True,
        expose_value=False,
        callback=show_and_exit,
        help="Show the version and exit.",
    )


def run_process(command: click.Command, name: str) -> int:
    """Run the command line of this process, for a program that needs Linux, and return its exit code."""
    return run_in_process(lambda: run_on_linux(name, lambda: run_program(command, name, sys.argv[1:])))


def run_program(command: click.Command, name: str, args: Sequence[str]) -> int:
    """Run the command line `args` of the program `name` and return its exit code.

    If a reader of the output has gone away, such as `head`, there is no error message, but the exit code is
    1. (While the command runs, click notices first and raises SystemExit.)
    """
    try:
        result = command.main(args, name, standalone_mode=False)
        sys.stdout.flush()  # write errors appear here, not while the interpreter ends
    except click.UsageError as error:
        path = error.ctx.command_path if error.ctx else name
        reason = error.format_message().rstrip(".")
        return _fail(MISUSED, f"{path}: {reason[:1].lower()}{reason[1:]} (see '{path} --help')")
    except click.Abort:
        return INTERRUPTED
    except Exception as error:
        code = _explain(name, error)
        if code is None:
            raise
        return code
    return result if isinstance(result, int) else DONE


def _explain(name: str, error: Exception) -> int | None:
    """Report what a person or the system is the cause of, and return the exit code; None for a bug."""
    while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    if isinstance(error, OSError):
        if error.errno in OUTPUT_ERRORS and error.filename is None:
            return _give_up_output(name, error)
        if error.filename is None and not is_transient(error):
            return None
        return _fail(FAILED, f"{name}: the system refuses: {error}")
    if not isinstance(error, GossipError) or isinstance(error, LocalProtocolError):
        return None
    text = str(error) if isinstance(error, CommandFailedError) else f"{name}: {error}"
    return _fail(MISUSED if isinstance(error, ConfigError) else FAILED, text)


def _give_up_output(name: str, error: OSError) -> int:
    """Discard the buffered output: otherwise the interpreter would try once more, and complain."""
    # A captured output has no file behind it, and is not flushed at the end.
    with suppress(UnsupportedOperation), Path(os.devnull).open("wb") as nowhere:
        os.dup2(nowhere.fileno(), sys.stdout.fileno())
    if error.errno == errno.EPIPE:
        return FAILED
    reason = "it is closed" if error.errno == errno.EBADF else os_reason(error)
    return _fail(FAILED, f"{name}: cannot write the output: {reason}")


def _fail(code: int, text: str) -> int:
    line = one_line(text)
    if len(line) > MAX_COMPLAINT:  # it repeats the input
        half = MAX_COMPLAINT // 2
        line = f"{line[:half]}…{line[-half:]}"
    click.echo(format_fatal_error(line), err=True)
    return code
