"""The plans: which trials each make target runs, and in which order. The two programs alternate."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from benchmarks.comparison.trial import Trial

PREPARATIONS = ("gently", "calm")
"""The actions that measure nothing. A selection keeps them for the actions that follow."""


class Turn(NamedTuple):
    """A trial that is run for both programs, or only for ours."""

    trial: Trial
    only_ours: bool = False


def turn(agents: int, acts: str, *, only_ours: bool = False) -> Turn:
    """Return a `Turn` with `agents` agents. `acts` is a space-separated list of action names."""
    return Turn(Trial(agents, tuple(acts.split())), only_ours)


def select(plan: Sequence[Turn], acts: Collection[str], sizes: Sequence[int]) -> list[Turn]:
    """Return `plan` with only the actions `acts`, in clusters of `sizes`. An empty argument changes nothing.

    A size in `sizes` need not occur in `plan`.
    """
    selected = []
    for each in plan:
        kept = tuple(act for act in each.trial.acts if not acts or act in acts or act in PREPARATIONS)
        if set(kept) <= set(PREPARATIONS):
            continue
        if "together" in each.trial.acts and "together" not in kept:
            kept = ("gently", *kept)  # the agents must still be started
        selected += [Turn(Trial(size, kept), each.only_ours) for size in sizes or [each.trial.agents]]
    return list(dict.fromkeys(selected)) if sizes else selected


ONE = turn(1, "alone")
CHANGES = f"gently calm {'event tags ' * 5}{'leave join ' * 3}{'crash join ' * 2}quarter"

BENCH = [
    *(turn(agents, CHANGES) for agents in (32, 8, 64)),
    turn(32, "together calm calm rest busy"),
    *[ONE] * 5,
    *(turn(members, "simulated", only_ours=True) for members in (8, 64, 256, 1000)),
    turn(200, "crowd"),
]
"""The most important trials come first, so that an aborted run still includes them."""
DENSE = [
    turn(64, "gently calm vanish vanish vanish"),
    turn(300, "crowd", only_ours=True),
    turn(100, "gently calm hogged"),
]
"""Serf is not run with 300 agents, because that would keep two cores busy for minutes."""
GUARD = [*[ONE] * 5, turn(8, "together calm calm rest rest busy busy leave leave leave")]
PLANS: dict[str, Sequence[Turn]] = {"bench": BENCH, "bench-dense": DENSE, "bench-guard": GUARD}
