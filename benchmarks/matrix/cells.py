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
SLOW_SECONDS = 60
"""The fault `slow` may last this long, because it fails requests only once clients have waited for 30 s."""
HOSTS, LIGHT_LOAD = 3, 30
VERSIONS = ("2.6", "3.0")
HTTP_CHECK = "-httpchk"
_NAME = re.compile(
    r"(?P<fault>[a-z-]+)-(?P<scope>one|all)-(?P<seconds>\d+)s-(?P<haproxy>\d+\.\d+)"
    rf"(-(?P<hosts>[2-9]|10)hosts)?(-load(?P<load>[1-9]\d))?(?P<wait>-wait)?(?P<check>{HTTP_CHECK})?"
)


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
    SLOW = "slow"
    VANISH = "vanish"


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
    hosts: int = HOSTS
    load: int = LIGHT_LOAD  # the percentage of the threads that are busy before the fault `slow`
    waits: bool = False  # whether gossip-lb has `wait_for_server`

    @property
    def variant(self) -> str:
        """The part of the name that says how the site differs from the usual site, such as ``-10hosts``."""
        hosts = f"-{self.hosts}hosts" if self.hosts != HOSTS else ""
        load = f"-load{self.load}" if self.load != LIGHT_LOAD else ""
        wait = "-wait" if self.waits else ""
        return hosts + load + wait

    @property
    def name(self) -> str:
        """The name, such as ``cut-all-8s-2.6``."""
        suffix = HTTP_CHECK if self.has_http_check else ""
        return f"{self.fault}-{self.scope}-{self.seconds}s-{self.haproxy}{self.variant}{suffix}"

    @classmethod
    def parse(cls, name: str) -> Self:
        """Return the cell with this name. Raise `ValueError` if no cell has the name."""
        match = _NAME.fullmatch(name)
        is_slow = name.startswith(Fault.SLOW)
        longest = SLOW_SECONDS if is_slow else MAX_SECONDS
        if not match or match["fault"] not in list(Fault) or not 1 <= int(match["seconds"]) <= longest:
            raise ValueError(
                f"no cell matches {name!r}: give a name such as cut-all-8s-2.6, with 1 to {longest} s"
                f" of one of these faults: {', '.join(Fault)}"
            )
        if not is_slow and (match["hosts"] or match["load"]):
            raise ValueError(f"no cell matches {name!r}: give the hosts or the load only for the fault slow")
        return cls(
            Fault(match["fault"]),
            Scope(match["scope"]),
            int(match["seconds"]),
            match["haproxy"],
            has_http_check=bool(match["check"]),
            hosts=int(match["hosts"] or HOSTS),
            load=int(match["load"] or LIGHT_LOAD),
            waits=bool(match["wait"]),
        )


COMBINED_FAULTS = [fault for fault in Fault if fault not in (Fault.SLOW, Fault.VANISH)]
"""The faults that the grid and the draws combine with every scope and duration."""
GRID = (
    *(Cell(*values) for values in product(COMBINED_FAULTS, Scope, DURATIONS, VERSIONS)),
    *(Cell(Fault.KILL, Scope.ALL, 2, version, waits=True) for version in VERSIONS),
    *(Cell(Fault.SLOW, Scope.ONE, SLOW_SECONDS, version) for version in VERSIONS),
    *(Cell(Fault.VANISH, Scope.ONE, MAX_SECONDS, version) for version in VERSIONS),
)


def draw(seed: int, count: int) -> list[Cell]:
    """Return `count` random cells. A higher count only adds cells."""
    dice = Random(seed)
    return [
        Cell(
            fault=dice.choice(COMBINED_FAULTS),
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
