"""The `signal` module without its enums, whose import would delay the application and cost memory."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal

__all__ = ["SIGNALLED", "exit_code_of", "signal", "signal_number"]

SIGNALLED = 128
"""What a shell adds to the number of the signal that ended a command."""


def signal_number(text: str) -> int | None:
    """Return the signal that `text` names, such as WINCH, SIGWINCH or 28, or None if there is none."""
    name = text.strip().upper().removeprefix("SIG")
    if name.isascii() and name.isdigit() and len(name) <= 2:
        return int(name) if int(name) in signal.valid_signals() else None
    number: int | None = getattr(signal, f"SIG{name}", None) if name.isalnum() else None
    return number


def exit_code_of(returncode: int) -> int:
    """Return the exit code that a shell reports. A negative `returncode` is the number of a signal."""
    return returncode if returncode >= 0 else SIGNALLED - returncode
