"""Groups the results of runs by a key."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

R = TypeVar("R")
F = TypeVar("F")
K = TypeVar("K")


def grouped(results: Iterable[tuple[R, F]], kind: Callable[[R], K]) -> dict[K, list[F]]:
    """Group the results by the key `kind(run)`. The groups are in order of first appearance."""
    groups: dict[K, list[F]] = {}
    for run, found in results:
        groups.setdefault(kind(run), []).append(found)
    return groups
