"""Starts the application so that it inherits exactly what the parent was given.

This uses fork and exec. glibc's posix_spawn would leave two signals ignored in the application.
"""

import os

from gossip.system.signals import signal
from gossip.text.escape import printable

STDOUT, STDERR = 1, 2
INVALID_USAGE, CANNOT_EXECUTE, NOT_FOUND = 2, 126, 127
_IGNORED_BY_PYTHON = (signal.SIGPIPE, signal.SIGXFSZ)


class Command:
    """The application's command line and variables. Creating it blocks the signals that the parent handles.

    With `may_use_terminal` and a controlling terminal, the application stays in the parent's process group.
    It can then read the terminal, and gets Ctrl-C and Ctrl-Z from there. Otherwise it has its own session, so
    that a signal to the parent's group does not bypass the drain.
    """

    def __init__(
        self, program: str, arguments: list[str], environment: dict[str, str], *, may_use_terminal: bool
    ) -> None:
        self._program = program
        self._arguments = arguments
        self._environment = environment
        self.shares_terminal = may_use_terminal and _has_terminal()
        self.handled_signals = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}
        if self.shares_terminal and os.getpid() != 1:
            # A shell's job control needs the parent to stop together with the application.
            self.handled_signals -= {signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU}
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, the kernel discards exit codes
        self._original_mask = signal.pthread_sigmask(signal.SIG_BLOCK, self.handled_signals)

    def start(self) -> int:
        """Start the application and return its process ID. If it cannot run, it exits with 126 or 127.

        Raises:
            OSError: no process can be created.
        """
        if pid := os.fork():
            return pid
        code = CANNOT_EXECUTE
        try:
            self._execute()
        except (OSError, ValueError) as error:  # ValueError: the program's name is empty
            if isinstance(error, FileNotFoundError | ValueError):
                code = NOT_FOUND
            reason = getattr(error, "strerror", "the name is empty").lower()
            print_error(self._program, f"cannot run '{self._arguments[0]}': {reason}")
        finally:
            os._exit(code)

    def start_or_exit(self) -> int:
        """Start the application and return its process ID. If no process can be created, exit with 126."""
        try:
            return self.start()
        except OSError as error:
            print_error(self._program, f"cannot start a process: {str(error.strerror).lower()}")
            raise SystemExit(CANNOT_EXECUTE) from None

    def _execute(self) -> None:
        if not self.shares_terminal:
            os.setsid()
        for number in _IGNORED_BY_PYTHON:
            signal.signal(number, signal.SIG_DFL)
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._original_mask)
        os.execvpe(self._arguments[0], self._arguments, self._environment)  # noqa: S606


def print_error(program: str, text: str) -> None:
    """Write one line to standard error, if that is possible."""
    try:
        os.write(STDERR, f"{program}: {printable(text)}\n".encode())
    except OSError:
        return


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return False
    return True
