"""Limits on log lines: what goes wrong a thousand times a second must not fill a disk.

A complaint is written once; the next line with its key, a minute later at the earliest, says how many were
left out, and so on with longer and longer pauses. News of members have a budget for each kind and member, in
fixed periods; what exceeds it is counted, and reported in one line at the end of the period.
"""

from typing import NamedTuple

PERIOD = 10.0
"""Seconds after which all counts start again."""
LINES_PER_MEMBER = 5
"""Lines of one kind about one member per period."""
LINES_PER_KIND = 2000
"""Lines of one kind per period: more than the members of a newly joined cluster."""
COMPLAINT_PERIOD = 60.0
"""Seconds between the first two complaints with one key; doubled each time while they go on."""
MAX_COMPLAINT_PERIOD = 3600.0
MAX_COMPLAINT_KEYS = 256
"""Keys whose complaints are counted separately; all further keys share one line per period."""


class Withheld(NamedTuple):
    """How many lines of one kind about one member were withheld; the name is empty for all other members."""

    kind: str
    member: str
    lines: int


class LineBudget:
    """Admits lines; not thread-safe."""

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


class Complaints:
    """Admits warnings and errors that may repeat themselves: each key once, then less and less often."""

    __slots__ = ("_seen",)

    def __init__(self) -> None:
        self._seen: dict[str, tuple[float, float, int]] = {}
        """By key: time of the last line, pause after it, number held back since."""

    def admit(self, key: str, now: float) -> int | None:
        """Return None to hold this complaint back, or how many with its key were held back before it."""
        if key not in self._seen and len(self._seen) >= MAX_COMPLAINT_KEYS:
            self._forget(now)
            if len(self._seen) >= MAX_COMPLAINT_KEYS:
                key = ""
        since, pause, held = self._seen.get(key, (now, 0.0, 0))
        if now - since < pause:
            self._seen[key] = (since, pause, held + 1)
            return None
        goes_on = held > 0 and now - since < 2 * pause
        self._seen[key] = (now, min(2 * pause, MAX_COMPLAINT_PERIOD) if goes_on else COMPLAINT_PERIOD, 0)
        return held

    def __len__(self) -> int:
        """Return how many keys are counted separately."""
        return len(self._seen)

    def _forget(self, now: float) -> None:
        """Drop keys whose next complaint would be admitted anyway."""
        for key, (since, pause, _) in list(self._seen.items()):
            if now - since >= pause:
                del self._seen[key]
