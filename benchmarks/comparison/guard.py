"""Decides whether a figure is worse than the last release's in the same run.

Serf would be an unstable peer: its times depend on the phase of its timers, and ours on the processor. The
release has our bottlenecks, so the ratio of unchanged code is 1 on every machine.
"""

from collections.abc import Iterator

from benchmarks.comparison.figures import NEVER
from benchmarks.comparison.results import Results

FACTORS = {
    "event_10": 1.5,
    "join": 1.5,
    "leave": 1.5,
    "join_swap": 1.3,
    "leave_swap": 1.2,
    "rest_cpu": 1.2,
    "busy_cpu": 1.2,
    "private": 1.1,
    "start": 1.2,
}
"""The guarded figures, and the factor by which each may grow. Times of a few milliseconds vary most."""


def worse(results: Results) -> Iterator[str]:
    """Yield a message for each guarded figure that is missing, or has grown by more than its factor.

    Our lower quartile is compared with the release's upper quartile. So noise widens the margin, and a
    disturbance of one round cannot fail the guard.
    """
    for name, factor in FACTORS.items():
        row = results.rows.get(name)
        if row is None or row.ratio in (None, NEVER):
            yield f"{name}: not measured, or timed out"
            continue
        ours = sorted(row.ours)[len(row.ours) // 4]
        released = sorted(row.peer, reverse=True)[len(row.peer) // 4]
        if ours > factor * released:
            yield f"{name}: {row.ratio:.2f} times the last release's, but the limit is {factor:g}"
