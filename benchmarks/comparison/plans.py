"""The plans: which trials each make target runs, and in which order. The two programs alternate."""

from collections.abc import Sequence
from typing import NamedTuple

from benchmarks.comparison.trial import Trial


class Turn(NamedTuple):
    """A trial that is run for both programs, or only for ours."""

    trial: Trial
    only_ours: bool = False


def turn(agents: int, acts: str, *, only_ours: bool = False) -> Turn:
    """Return a `Turn` with `agents` agents. `acts` is a space-separated list of action names."""
    return Turn(Trial(agents, tuple(acts.split())), only_ours)


ONE = turn(1, "alone")
IMPORTS = turn(2, "imports", only_ours=True)
BUSY = turn(32, "gently calm busy busy busy")
START = turn(64, "together")
LIFE = turn(64, "together calm rest rest rest leave leave leave crash vanish crash vanish crash vanish")
QUICK = turn(8, "together calm rest rest busy busy leave leave leave")
HOGGED = turn(100, "gently calm hogged")

BENCH = [ONE] * 5 + [IMPORTS, LIFE, BUSY, START, *[ONE] * 5, LIFE, BUSY, START, START]
"""The most important trials come first, so that an aborted run still includes them."""
DENSE = [turn(200, "crowd"), turn(300, "crowd", only_ours=True), HOGGED]
"""Serf is not run with 300 agents, because that would keep two cores busy for minutes."""
GUARD = [*[ONE] * 5, QUICK]
PLANS: dict[str, Sequence[Turn]] = {"bench": BENCH, "bench-dense": DENSE, "bench-guard": GUARD}
