"""The grid of the busy site: an operator's change, what happens right after it, and the settings."""

from enum import StrEnum
from typing import NamedTuple

from tests.e2e.departures.grid import Cookie, all_pairs


class Change(StrEnum):
    ROUTE = "route"
    SETTING = "setting"  # of the backend
    RENEWAL = "renewal"
    ROLLBACK = "rollback"
    RESTART = "restart"  # of gossip-lb


class Event(StrEnum):
    """What happens to one server while clients still have their connections from before the change."""

    STOP = "stop"
    DEPLOY = "deploy"
    HANG = "hang"
    MOVE = "move"  # to another port, while the old port stays open
    NOTHING = "nothing"


class Cell(NamedTuple):
    change: Change
    event: Event
    cookie: Cookie = Cookie.NONE
    waits: bool = False
    mode: str = "auto"
    haproxy: str = "default"  # the HAProxy on the path, which is 2.6 on Debian 12

    def __str__(self) -> str:
        waiting = "waiting" if self.waits else "no_wait"
        return f"{self.change}-{self.event}-{self.cookie}-{waiting}-{self.mode}-haproxy_{self.haproxy}"

    @property
    def may_reload(self) -> bool:
        if self.mode == "reload":
            return True
        if self.event is Event.MOVE and self.haproxy == "default":
            return True
        return self.change not in (Change.RENEWAL, Change.RESTART)


VALUES = {
    "change": tuple(Change),
    "event": tuple(Event),
    "cookie": (Cookie.NONE, Cookie.PAGE, Cookie.STICKY),
    "waits": (False, True),
    "mode": ("auto", "reload"),
    "haproxy": ("default", "3.0"),
}


def pairwise_cells() -> list[Cell]:
    """Return cells in which every pair of values occurs."""
    return [Cell(**values) for values in all_pairs(VALUES)]
