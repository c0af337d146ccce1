"""The cells of the matrix: the fixed grid, further combinations that a seed draws, and their names."""

import re
from collections.abc import Iterable
from enum import StrEnum
from fnmatch import fnmatchcase
from itertools import product
from random import Random
from typing import Self

from msgspec import Struct

MAX_SECONDS = 30
DURATIONS = (2, 8, MAX_SECONDS)
VERSIONS = ("2.6", "3.0")
HTTP_CHECK = "-httpchk"
_NAME = re.compile(rf"([a-z-]+)-(one|all)-(\d+)s-(\d+\.\d+)({HTTP_CHECK})?")


class Fault(StrEnum):
    """What goes wrong. `benchmarks.matrix.faults` describes each fault."""

    CUT = "cut"
    LOSS = "loss"
    PAUSE = "pause"
    STALL = "stall"
    KILL = "kill"
    DEAD_AGENT = "dead-agent"
    ERRORS = "errors"
    BURST = "burst"
    OVERLOAD = "overload"


class Scope(StrEnum):
    """Which hosts a fault hits."""

    ONE = "one"
    ALL = "all"


class Cell(Struct, frozen=True):
    """One fault, on sites that differ only in their load balancer."""

    fault: Fault
    scope: Scope
    seconds: int
    haproxy: str
    has_http_check: bool = False  # otherwise a health check only connects, which is the default

    @property
    def name(self) -> str:
        """The name, such as ``cut-all-8s-2.6``."""
        suffix = HTTP_CHECK if self.has_http_check else ""
        return f"{self.fault}-{self.scope}-{self.seconds}s-{self.haproxy}{suffix}"

    @classmethod
    def parse(cls, name: str) -> Self:
        """Return the cell with this name. Raise `ValueError` if no cell has the name."""
        match = _NAME.fullmatch(name)
        if not match or match[1] not in list(Fault) or not 1 <= int(match[3]) <= MAX_SECONDS:
            raise ValueError(
                f"no cell matches {name!r}: give a name such as cut-all-8s-2.6, with 1 to {MAX_SECONDS} s"
                f" of one of these faults: {', '.join(Fault)}"
            )
        return cls(Fault(match[1]), Scope(match[2]), int(match[3]), match[4], bool(match[5]))


GRID = tuple(Cell(*values) for values in product(Fault, Scope, DURATIONS, VERSIONS))


def draw(seed: int, count: int) -> list[Cell]:
    """Return `count` random cells. A higher count only adds cells."""
    dice = Random(seed)
    return [
        Cell(
            fault=dice.choice(list(Fault)),
            scope=dice.choice(list(Scope)),
            seconds=dice.randint(1, MAX_SECONDS),
            haproxy=dice.choice(VERSIONS),
            has_http_check=dice.choice((False, True)),
        )
        for _ in range(count)
    ]


def select(patterns: Iterable[str]) -> list[Cell]:
    """Return the cells of the grid that match a shell pattern. Any other cell needs its exact name."""
    cells = []
    for pattern in patterns:
        matches = [cell for cell in GRID if fnmatchcase(cell.name, pattern)]
        cells += matches or [Cell.parse(pattern)]
    return cells
