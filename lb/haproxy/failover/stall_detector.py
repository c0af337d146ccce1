"""Servers that have requests and answer none, by HAProxy's own count. Pure.

A check that only opens a connection passes for a long time on a frozen server: its kernel goes on accepting
connections until their queue is full, and HAProxy sends requests into them.
"""

from collections.abc import Mapping

from msgspec import Struct

from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName

PATIENCE = 0.3
"""Seconds without an answer from which on a server counts as silent. That alone costs it nothing."""


class _Quiet(Struct, frozen=True):
    since: float
    answers: int | None
    is_asked: bool  # whether an answer can be expected


class Silence:
    """Compares each look at the statistics with the one before."""

    __slots__ = ("_quiet", "is_idle")

    def __init__(self) -> None:
        self.is_idle = True  # whether no server had a request at the last look, or since the one before
        self._quiet: Mapping[ServerName, _Quiet] = {}

    def look(self, found: Mapping[ServerName, ServerStatistics], now: float) -> dict[ServerName, float]:
        """Return the servers that are silent at `now`, and since when; one that is DOWN always is."""
        self.is_idle = not any(row.sessions for row in found.values()) and all(
            name in self._quiet and self._quiet[name].answers == row.answers for name, row in found.items()
        )
        self._quiet = {name: _compare(self._quiet.get(name), row, now) for name, row in found.items()}
        return {
            name: quiet.since
            for name, quiet in self._quiet.items()
            if found[name].is_down or (quiet.is_asked and now >= quiet.since + PATIENCE)
        }


def _compare(before: _Quiet | None, row: ServerStatistics, now: float) -> _Quiet:
    # In TCP mode nobody counts answers: only a check can tell.
    is_asked = row.is_down or (row.sessions > 0 and row.answers is not None)
    if is_asked and before is not None and before.is_asked and before.answers == row.answers:
        return before
    return _Quiet(now, row.answers, is_asked)
