"""Remembers which servers were recently added, changed or removed, and why, for the status and metrics."""

from collections import Counter, deque

from msgspec import Struct

from gossip.system.wall_clock import WallClock, duration
from lb.policy.decision import ChangeDetails, PlanStep
from lb.status.model import ChangeRow

MAX_CHANGES = 50
"""Changes that are remembered. The oldest change is dropped first."""


class PastChange(Struct, frozen=True, gc=False):
    """A server that was added, removed or changed. `at` is in seconds on the monotonic clock."""

    at: float
    server: str
    what: str
    details: ChangeDetails

    def row(self, clock: WallClock) -> ChangeRow:
        """Return the change as the status shows it."""
        change = self.details.change
        return ChangeRow(
            at=clock.moment(self.at),
            server=self.server,
            member=change.member,
            what=self.what,
            reason=str(change.reason),
            successor=change.successor,
            said_by=self.details.said_by,
            after=duration(self.details.seconds),
        )


class ChangeHistory:
    """Keeps the latest changes, newest first, and counts all changes by reason."""

    def __init__(self) -> None:
        self.latest: deque[PastChange] = deque(maxlen=MAX_CHANGES)
        self.counts: Counter[str] = Counter()
        self.settled_in = 0.0  # total seconds from the first report of a change to the decision
        self.decisions = 0

    def record(self, step: PlanStep, now: float) -> None:
        """Record the changes of one decision."""
        for details in step.decision.accounts:
            before, after = step.before.server(details.change.key), step.after.server(details.change.key)
            if (server := after or before) is None:
                continue
            what = "removed" if after is None else "added" if before is None else "changed"
            self.latest.appendleft(PastChange(now, str(server.full_name), what, details))
            self.counts[details.change.reason] += 1
        if step.decision.changes:
            self.settled_in += step.decision.settled_in
            self.decisions += 1
