"""The demo's events, each with the time since the demo started."""

import time
from collections.abc import Callable

from msgspec import Struct


class TimelineLine(Struct, frozen=True):
    """One event. `at` is in seconds since the demo started."""

    at: float
    actor: str
    text: str

    def __str__(self) -> str:
        """Return the line in its printed form."""
        return f"{self.at:7.2f}s  {self.actor:<8} {self.text}"


class Timeline:
    """Collects events and passes each new event to the callback `show`."""

    def __init__(self, show: Callable[[TimelineLine], object]) -> None:
        self.lines: list[TimelineLine] = []
        self._show = show
        self._start = time.monotonic()

    @property
    def now(self) -> float:
        """Seconds since the demo started."""
        return time.monotonic() - self._start

    def record(self, actor: str, text: str) -> None:
        """Record an event that happens now."""
        line = TimelineLine(self.now, actor, text)
        self.lines.append(line)
        self._show(line)
