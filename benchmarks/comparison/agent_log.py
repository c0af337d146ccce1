"""Tracks an agent's view of the members by reading its log, which puts no extra load on the agent.

Serf logs a member event at once, whereas its event stream holds member events back for at least a second.
"""

import threading
import time
from collections import deque
from typing import IO

from benchmarks.comparison.contender import ALIVE, FAILED, UPDATED, Contender

REMEMBERED_LINES = 3


class AgentLog:
    """Reads the log of the agent `name` from a pipe, in a background thread, until the pipe closes."""

    def __init__(self, contender: Contender, name: str, pipe: IO[bytes]) -> None:
        self.alive: set[str] = set()
        """The names of the other members that the agent lists as alive."""
        self.changed_at = 0.0
        """The monotonic time at which `alive` last changed."""
        self.failures: list[str] = []
        """The member name from each failure that the agent has logged."""
        self._contender = contender
        self._name = name
        self._times: dict[tuple[str, str], list[float]] = {}
        self._last_lines: deque[bytes] = deque(maxlen=REMEMBERED_LINES)
        self._thread = threading.Thread(target=self._read, args=(pipe,), daemon=True)
        self._thread.start()

    @property
    def tail(self) -> str:
        """The last lines of the log, which explain why an agent exited."""
        return b"".join(self._last_lines).decode(errors="replace").strip()

    def since(self, member: str, state: str, after: float = 0.0) -> float | None:
        """Return the first time from `after` on at which the agent logged `member` as `state`, or None."""
        return next((at for at in self._times.get((member, state), ()) if at >= after), None)

    def close(self) -> None:
        """Wait until the whole log has been read. Call this after the agent has exited."""
        self._thread.join()

    def _read(self, pipe: IO[bytes]) -> None:
        with pipe:
            for line in pipe:
                self.parse_line(line, time.monotonic())

    def parse_line(self, line: bytes, now: float) -> None:
        """Update the recorded state from one log line."""
        self._last_lines.append(line)
        event = self._contender.parse_event(line)
        if event is None or event[0] == self._name:
            return
        member, state = event
        self._times.setdefault(event, []).append(now)
        if (member in self.alive) != (state in {ALIVE, UPDATED}):
            self.alive ^= {member}
            self.changed_at = now
        if state == FAILED:
            self.failures.append(member)
