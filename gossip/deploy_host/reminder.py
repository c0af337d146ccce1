"""Repeats what a command waits for while its output pauses, so that an operator sees that it still runs."""

import time
from collections.abc import Callable
from threading import Event, Thread

INTERVAL = 15.0
"""Seconds without any output after which the reminder is shown."""


class Reminder:
    """Passes `text` to `show` during a ``with`` block. It has a thread, because a wait can block."""

    def __init__(self, show: Callable[[str], None]) -> None:
        self.text = ""
        self._show = show
        self._due = time.monotonic() + INTERVAL
        self._has_ended = Event()
        self._thread = Thread(target=self._run, daemon=True)  # a signal may interrupt `__exit__`

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_error: object) -> None:
        self._has_ended.set()
        self._thread.join()

    def postpone(self) -> None:
        """Note that the command has just shown a line."""
        self._due = time.monotonic() + INTERVAL

    def _run(self) -> None:
        while not self._has_ended.wait(self._due - time.monotonic()):
            if time.monotonic() >= self._due:
                self.postpone()
                if self.text:
                    self._show(self.text)
