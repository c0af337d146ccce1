"""Decides how much a poll of the worker reads. The larger the site, the less often its servers are read."""

from enum import Enum, auto

ACTIVE_INTERVAL_PER_SERVER = 0.0005
"""Minimum seconds, per server of the site, between two polls of the active backends' servers."""
FULL_INTERVAL_PER_SERVER = 0.002
"""Seconds, per server, between two polls of all servers."""


class Due(Enum):
    """The rows of ``show stat`` that a poll reads."""

    ALL_SERVERS = auto()
    ACTIVE_SERVERS = auto()
    BACKENDS = auto()


def due_reading(now: float, servers: int, *, all_polled_at: float, active_polled_at: float) -> Due:
    """Return what a poll reads at `now`, on a site with this number of `servers`."""
    if now >= all_polled_at + FULL_INTERVAL_PER_SERVER * servers:
        return Due.ALL_SERVERS
    if now >= active_polled_at + ACTIVE_INTERVAL_PER_SERVER * servers:
        return Due.ACTIVE_SERVERS
    return Due.BACKENDS
