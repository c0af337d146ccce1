"""The grid of departures: each way in which a server can depart, with each setting that matters."""

from enum import StrEnum
from itertools import product
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from tests.e2e.pairwise_config.covering import covering_rows
from tests.support.paths import ROOT


class Cookie(StrEnum):
    NONE = "no_cookie"
    PAGE = "page_cookie"
    STICKY = "sticky_cookie"
    OWN = "own_cookie"  # in a user-managed haproxy.cfg


class Departure(StrEnum):
    STOP = "stop"
    DRAIN = "drain"
    DEPLOY = "deploy"
    CRASH = "crash"  # of the application, whose agent then leaves
    KILL = "kill"  # of the application and its agent


class Cell(NamedTuple):
    cookie: Cookie
    departure: Departure
    waits: bool = False
    balancers: int = 1
    haproxy: str = "default"  # the HAProxy on the path, which is 2.6 on Debian 12

    def __str__(self) -> str:
        waiting = "waiting" if self.waits else "no_wait"
        return f"{self.cookie}-{self.departure}-{waiting}-{self.balancers}_lb-haproxy_{self.haproxy}"


VALUES = {
    "cookie": tuple(Cookie),
    "departure": tuple(Departure),
    "waits": (False, True),
    "balancers": (1, 2),
    "haproxy": ("default", "3.0"),
}
ALL_CELLS = [Cell(*values) for values in product(*VALUES.values())]


def pairwise_cells() -> list[Cell]:
    """Return cells in which every pair of values occurs."""
    return [Cell(**values) for values in all_pairs(VALUES)]


def all_pairs(values: dict[str, tuple]) -> list[dict]:
    """Return combinations of `values` in which every pair of values occurs."""
    sizes = {name: len(each) for name, each in values.items()}
    rows = covering_rows(sizes, Random(0), allows=lambda _: True)
    return [{name: values[name][index] for name, index in row.items()} for row, _ in rows]


def haproxy_folder(version: str) -> Path:
    return ROOT / ".haproxy" / version


def cases(level, cells):
    for cell in cells:
        marks = [] if level == "quick" else [getattr(pytest.mark, level)]
        if cell.haproxy != "default":
            marks.append(pytest.mark.needs(str(haproxy_folder(cell.haproxy) / "haproxy")))
        yield pytest.param(cell, id=f"{level}-{cell}", marks=marks)
