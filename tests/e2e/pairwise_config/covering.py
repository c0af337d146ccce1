"""Generates a covering array: rows of values in which every permitted pair of values occurs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations
from random import Random

Row = dict[str, int]
"""For each parameter, the index of its value."""


def covering_rows(
    sizes: Mapping[str, int], rng: Random, allows: Callable[[Row], bool]
) -> Iterator[tuple[Row, int]]:
    """Yield rows until every permitted pair is covered, each with the number of pairs still missing.

    `sizes` gives the number of values of each parameter. Value 0 must be compatible with every other value.
    Each row starts from a missing pair. For each other parameter, the row then takes the value that covers
    the most missing pairs.
    """
    names = list(sizes)
    missing = {
        (one, i, other, j): None
        for one, other in combinations(names, 2)
        for i in range(sizes[one])
        for j in range(sizes[other])
    }
    places = {name: place for place, name in enumerate(names)}

    def pair(one: str, i: int, other: str, j: int) -> tuple[str, int, str, int]:
        return (one, i, other, j) if places[one] < places[other] else (other, j, one, i)

    while missing:
        one, i, other, j = first = rng.choice(list(missing))
        row = {one: i, other: j}
        if not allows(row):
            del missing[first]
            continue
        for name in rng.sample(names, len(names)):
            if name in row:
                continue
            gains = [sum(pair(name, k, *each) in missing for each in row.items()) for k in range(sizes[name])]
            row[name] = _best(gains, rng, lambda k, row=row, name=name: allows({**row, name: k}))
        for (one, i), (other, j) in combinations(row.items(), 2):
            missing.pop(pair(one, i, other, j), None)
        yield row, len(missing)


def _best(gains: Sequence[int], rng: Random, allows: Callable[[int], bool]) -> int:
    """Return the permitted value that covers the most missing pairs."""
    ranked = sorted(range(len(gains)), key=lambda k: (-gains[k], rng.random()))
    return next((k for k in ranked if k == 0 or allows(k)), 0)
