"""Rows of values in which each pair of values occurs, as far as it is permitted."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations
from random import Random

Row = dict[str, int]
"""The number of each parameter's value."""


def covering_rows(
    sizes: Mapping[str, int], rng: Random, allows: Callable[[Row], bool]
) -> Iterator[tuple[Row, int]]:
    """Yield rows until no permitted pair is missing, and how many pairs still are after each.

    `sizes` has the number of values of each parameter; the value 0 must be permitted beside everything. Each
    row begins with a missing pair, and then takes, parameter by parameter, what covers most missing pairs.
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
    """Return the value with the highest gain that is permitted."""
    ranked = sorted(range(len(gains)), key=lambda k: (-gains[k], rng.random()))
    return next((k for k in ranked if k == 0 or allows(k)), 0)
