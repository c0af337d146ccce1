"""The grid of departures: each way in which a server can depart, with each setting that matters."""

from enum import StrEnum
from itertools import product
from random import Random
from typing import NamedTuple

from tests.e2e.pairwise_config.covering import covering_rows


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
    sizes = {name: len(values) for name, values in VALUES.items()}
    rows = covering_rows(sizes, Random(0), allows=lambda _: True)
    return [Cell(**{name: VALUES[name][index] for name, index in row.items()}) for row, _ in rows]
