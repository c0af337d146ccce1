"""Runs a command line of `gossip` or `gossip-lb`, and turns its outcome into an exit code.

The codes are 0 for success, 1 for a failure or an unreachable agent, 2 for invalid usage or configuration,
and 130 for Ctrl-C.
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

from gossip.cli.process import INTERRUPTED
from gossip.errors import (
    CommandFailedError,
    ConfigError,
    GossipError,
    LocalProtocolError,
    is_transient,
    os_reason,
)
from gossip.system.journald import format_fatal_error
from gossip.text.escape import one_line

DONE, FAILED, INVALID_USAGE = 0, 1, 2
OUTPUT_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF, errno.EPIPE)
"""Errors that are attributed to standard output, unless they name a file."""
MAX_ERROR_LENGTH = 2000
"""The maximum length of an error message, in characters."""

_Decorated = TypeVar("_Decorated", bound=Callable[..., object])


def version_option(show: Callable[[], None]) -> Callable[[_Decorated], _Decorated]:
    """Return a ``--version`` flag that calls `show` and exits."""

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


def run_program(command: click.Command, name: str, args: Sequence[str]) -> int:
    """Run the command line `args` of the program `name`, and return its exit code.

    If the reader of the output has exited, as `head` does, the exit code is 1 and no error is printed. If
    that happens while the command is still running, click notices first and raises SystemExit.
    """
    try:
        result = command.main(args, name, standalone_mode=False)
        sys.stdout.flush()  # raise write errors here rather than at interpreter exit
    except click.UsageError as error:
        path = error.ctx.command_path if error.ctx else name
        reason = error.format_message().rstrip(".")
        return _fail(INVALID_USAGE, f"{path}: {reason[:1].lower()}{reason[1:]} (see '{path} --help')")
    except click.Abort:
        return INTERRUPTED
    except Exception as error:
        code = _report_error(name, error)
        if code is None:
            raise
        return code
    return result if isinstance(result, int) else DONE


def _report_error(name: str, error: Exception) -> int | None:
    """Print an error caused by the user or the system, and return the exit code. Return None for a bug."""
    while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    if isinstance(error, OSError):
        if error.errno in OUTPUT_ERRORS and error.filename is None:
            return _discard_output(name, error)
        if error.filename is None and not is_transient(error):
            return None
        return _fail(FAILED, f"{name}: operating system error: {error}")
    if not isinstance(error, GossipError) or isinstance(error, LocalProtocolError):
        return None
    text = str(error) if isinstance(error, CommandFailedError) else f"{name}: {error}"
    return _fail(INVALID_USAGE if isinstance(error, ConfigError) else FAILED, text)


def _discard_output(name: str, error: OSError) -> int:
    """Discard the buffered output, so that the interpreter does not retry the write at exit."""
    # Output captured by a test has no descriptor, and is not flushed at exit.
    with suppress(UnsupportedOperation), Path(os.devnull).open("wb") as devnull:
        os.dup2(devnull.fileno(), sys.stdout.fileno())
    if error.errno == errno.EPIPE:
        return FAILED
    reason = "it is closed" if error.errno == errno.EBADF else os_reason(error)
    return _fail(FAILED, f"{name}: cannot write the output: {reason}")


def _fail(code: int, text: str) -> int:
    line = one_line(text)
    if len(line) > MAX_ERROR_LENGTH:  # the message may quote a huge input
        half = MAX_ERROR_LENGTH // 2
        line = f"{line[:half]}…{line[-half:]}"
    click.echo(format_fatal_error(line), err=True)
    return code
