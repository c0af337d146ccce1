"""Detects stalled servers, which have requests in flight but send no responses. No I/O.

Detection uses HAProxy's session and response counters, because a TCP health check keeps passing for a long
time on a frozen server. The server's kernel accepts connections until the accept queue is full, and HAProxy
keeps sending requests over these connections.
"""

from collections.abc import Mapping

from msgspec import Struct

from lb.haproxy.api.statistics import ServerStatistics
from lb.haproxy.config.parser import ServerName

STALL_THRESHOLD = 0.3
"""Seconds without a response after which a server counts as stalled. A stall alone triggers only probes."""


class _Progress(Struct, frozen=True):
    """A server's response counter, and the time since which the server has made no progress."""

    since: float
    responses: int | None
    is_waiting: bool  # whether the server owes a response


class StallDetector:
    """Finds stalled servers by comparing each sample of the statistics with the previous sample."""

    __slots__ = ("_progress", "is_idle")

    def __init__(self) -> None:
        self.is_idle = True  # whether no server had a request at the last sample or since the sample before
        self._progress: Mapping[ServerName, _Progress] = {}

    def update(self, stats: Mapping[ServerName, ServerStatistics], now: float) -> dict[ServerName, float]:
        """Record a sample, and return each stalled server with the start time of its stall.

        A server that is DOWN always counts as stalled.
        """
        self.is_idle = not any(row.sessions for row in stats.values()) and all(
            name in self._progress and self._progress[name].responses == row.responses
            for name, row in stats.items()
        )
        self._progress = {
            name: _update_progress(self._progress.get(name), row, now) for name, row in stats.items()
        }
        return {
            name: progress.since
            for name, progress in self._progress.items()
            if stats[name].is_down or (progress.is_waiting and now >= progress.since + STALL_THRESHOLD)
        }


def _update_progress(before: _Progress | None, row: ServerStatistics, now: float) -> _Progress:
    # HAProxy does not count responses in TCP mode, so only a failed health check reveals a stall.
    is_waiting = row.is_down or (row.sessions > 0 and row.responses is not None)
    if is_waiting and before is not None and before.is_waiting and before.responses == row.responses:
        return before
    return _Progress(now, row.responses, is_waiting)
