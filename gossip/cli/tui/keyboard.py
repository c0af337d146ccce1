"""Draws on the terminal and reads single keys from it. The terminal's state is always restored."""

import os
import select
import shutil
import sys
import termios
import tty
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

ENTER_ALTERNATE_SCREEN, LEAVE_ALTERNATE_SCREEN = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
HOME, CLEAR_LINE, CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"
KEYS = {
    "\x1b[A": "up",
    "\x1b[B": "down",
    "\x1b[5~": "page up",
    "\x1b[6~": "page down",
    "\x1b[H": "home",
    "\x1b[F": "end",
    "\x1b": "escape",
    "\r": "enter",
    "\n": "enter",
    "\x7f": "backspace",
    "\x08": "backspace",
    "\x03": "q",  # Ctrl-C
    "\x04": "q",  # Ctrl-D
}
MAX_KEY_BYTES = 64
"""Bytes per read. This is more than typing produces, and pasted text takes several reads."""


def is_usable() -> bool:
    """Return whether standard input and output are both an interactive terminal."""
    return sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb"


class Keyboard:
    """The screen and the keys of this process's terminal."""

    @staticmethod
    def size() -> tuple[int, int]:
        """Return columns and lines."""
        return shutil.get_terminal_size()

    @staticmethod
    def draw(lines: Sequence[str]) -> None:
        """Draw `lines` from the top. Old lines are overwritten, because clearing would flicker."""
        body = f"{CLEAR_LINE}\r\n".join(lines)
        sys.stdout.write(f"{HOME}{body}{CLEAR_LINE}{CLEAR_BELOW}")
        sys.stdout.flush()

    @staticmethod
    def keys(seconds: float) -> list[str]:
        """Wait up to `seconds` for input. Return special keys by name, and characters unchanged."""
        if not select.select([sys.stdin], [], [], seconds)[0]:
            return []
        data = os.read(sys.stdin.fileno(), MAX_KEY_BYTES)
        if not data:
            return ["q"]  # the terminal is gone
        text = data.decode("utf-8", "replace")
        return [KEYS[text]] if text in KEYS else [KEYS.get(char, char) for char in text]


@contextmanager
def keyboard() -> Iterator[Keyboard]:
    """Switch the terminal to raw mode and the alternate screen until the context exits."""
    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setraw(sys.stdin, termios.TCSANOW)
        sys.stdout.write(ENTER_ALTERNATE_SCREEN)
        yield Keyboard()
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSANOW, before)
        sys.stdout.write(LEAVE_ALTERNATE_SCREEN)
        sys.stdout.flush()
