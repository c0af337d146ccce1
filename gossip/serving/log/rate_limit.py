"""Rate limits for log lines, so that an error that repeats a thousand times a second cannot fill a disk.

`LogRateLimiter` limits warnings and errors by key. The first line is logged immediately. The next line with
the same key is logged at least a minute later and reports how many were withheld. The interval doubles while
the problem continues.

`LineBudget` limits member events. Each combination of event kind and member has a budget per fixed period.
Lines over the budget are counted and reported in one line at the end of the period.
"""

from typing import NamedTuple

from gossip.system.backoff import Backoff

PERIOD = 10.0
"""Seconds after which the `LineBudget` counts are reset."""
LINES_PER_MEMBER = 5
"""Maximum lines of one kind about one member per period."""
LINES_PER_KIND = 2000
"""Maximum lines of one kind per period. It is high enough to log every member of a newly joined cluster."""
MIN_LOG_INTERVAL = 60.0
"""Seconds between the first two lines with the same key. The interval doubles while the problem continues."""
MAX_LOG_INTERVAL = 3600.0
_BACKOFF = Backoff(MIN_LOG_INTERVAL, MAX_LOG_INTERVAL)
MAX_RATE_LIMIT_KEYS = 256
"""Maximum number of keys that are limited separately. All further keys share one limit."""


class Withheld(NamedTuple):
    """The number of withheld lines of one kind about one member.

    An empty `member` means all other members.
    """

    kind: str
    member: str
    lines: int


class LineBudget:
    """Decides which lines about members may be logged. Not thread-safe."""

    __slots__ = ("_counts", "_ends", "_totals", "withheld")

    def __init__(self) -> None:
        self.withheld = 0  # total of all periods
        self._ends = 0.0
        self._counts: dict[tuple[str, str], int] = {}
        self._totals: dict[str, int] = {}

    def admit(self, kind: str, member: str) -> bool:
        """Return whether a line may be written, and count it."""
        key = (kind, member)
        if key not in self._counts and self._totals.get(kind, 0) >= LINES_PER_KIND:
            key = (kind, "")
        count = self._counts[key] = self._counts.get(key, 0) + 1
        if key[1] == "" or count > LINES_PER_MEMBER:
            self.withheld += 1
            return False
        self._totals[kind] = self._totals.get(kind, 0) + 1
        return True

    def end_period(self, now: float) -> list[Withheld]:
        """If the period is over, return the withheld lines and begin the next period."""
        if now < self._ends:
            return []
        self._ends = now + PERIOD
        counts, self._counts, self._totals = self._counts, {}, {}
        return [
            Withheld(kind, member, withheld)
            for (kind, member), count in counts.items()
            if (withheld := count - (LINES_PER_MEMBER if member else 0)) > 0
        ]


class LogRateLimiter:
    """Rate-limits repeating warnings and errors by key, with exponential backoff."""

    __slots__ = ("_seen",)

    def __init__(self) -> None:
        self._seen: dict[str, tuple[float, int, int]] = {}
        """For each key: when it was last logged, the lines logged in this series, and the lines withheld
        since.
        """

    def admit(self, key: str, now: float) -> int | None:
        """Return None to withhold this line, or else how many were withheld before it."""
        if key not in self._seen and len(self._seen) >= MAX_RATE_LIMIT_KEYS:
            self._drop_expired(now)
            if len(self._seen) >= MAX_RATE_LIMIT_KEYS:
                key = ""
        since, logged, held = self._seen.get(key, (now, 0, 0))
        interval = _BACKOFF.delay(logged) if logged else 0.0
        if now - since < interval:
            self._seen[key] = (since, logged, held + 1)
            return None
        continues = held > 0 and now - since < 2 * interval
        self._seen[key] = (now, logged + 1 if continues else 1, 0)
        return held

    def __len__(self) -> int:
        """Return how many keys are counted separately."""
        return len(self._seen)

    def _drop_expired(self, now: float) -> None:
        """Drop the keys whose next line would be logged anyway."""
        for key, (since, logged, _) in list(self._seen.items()):
            if now - since >= _BACKOFF.delay(logged):
                del self._seen[key]
