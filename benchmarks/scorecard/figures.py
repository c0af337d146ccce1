"""What the visitors of one site saw in each step."""

from enum import StrEnum

from msgspec import Struct

CANARY_PERCENT = 20


class Step(StrEnum):
    """An event in a site's life. The steps run in this order."""

    CACHE = "cache"
    SCALE_UP = "scale-up"
    SCALE_DOWN = "scale-down"
    RESTART = "restart"
    RECREATE = "recreate"
    KILL = "kill"
    QUIET_KILL = "quiet-kill"
    CANARY = "canary"
    UPDATE = "update"
    ROLLBACK = "rollback"
    BAD_RELEASE = "bad-release"
    UPDATE_ONE = "update-one"
    ROLLBACK_ONE = "rollback-one"
    WEBSOCKET = "websocket"


class Count(Struct, frozen=True):
    """How many requests or pages had a fault."""

    bad: int = 0
    total: int = 0

    def __str__(self) -> str:
        """Return the count as text, which is empty if nothing was counted."""
        return f"{self.bad} of {self.total}" if self.total else ""


class Figures(Struct, frozen=True, omit_defaults=True):
    """The result of one step. A figure that the step does not measure keeps its default."""

    failed_requests: Count = Count()
    failures: dict[str, int] = {}
    """The failed requests by kind and status, such as "basket 500"."""
    broken_pages: Count = Count()
    broken_in_two_tabs: Count = Count()
    stall: float = 0
    """Seconds that the slowest request took."""
    shares: tuple[float, ...] = ()
    """The percentage of the requests that each container of the service `web` got."""
    canary_share: float | None = None
    update_seconds: float = 0
    is_update_stopped: bool = False
    """Whether the soak rejected the release."""
    cache_misses: Count = Count()
    """Of the requests that repeat an earlier request."""
    changed_responses: Count = Count()
    """Files and JSON whose Set-Cookie or Cache-Control differs from the application's."""

    @property
    def imbalance(self) -> float:
        """The largest deviation from an even share, relative to that share. An idle container has 1."""
        if not self.shares:
            return 0
        even = sum(self.shares) / len(self.shares)
        if not even:
            return 1
        return max(abs(share - even) for share in self.shares) / even


Card = dict[Step, Figures]
"""The results of one site."""
