"""The last changes of the servers, with their reasons, for those who look later than the log."""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from lb.policy.decision import ChangeDetails
    from lb.policy.reconciler import PlanStep

MAX_CHANGES = 50
"""Changes that are remembered."""


class PastChange(Struct, frozen=True, gc=False):
    """A server that was added, removed or changed; `at` is monotonic seconds."""

    at: float
    server: str
    what: str
    account: ChangeDetails


class ChangeHistory:
    """Remembers the latest changes, and counts all by reason."""

    def __init__(self) -> None:
        self.latest: deque[PastChange] = deque(maxlen=MAX_CHANGES)
        self.counts: Counter[str] = Counter()
        self.settled_in = 0.0  # sum of the seconds from first reports to decisions
        self.decisions = 0

    def note(self, step: PlanStep, now: float) -> None:
        """Remember the changes of a decision."""
        before = {server.key: server for server in step.before.servers}
        after = {server.key: server for server in step.after.servers}
        for account in step.decision.accounts:
            key = account.change.key
            if (server := after.get(key) or before.get(key)) is None:
                continue
            what = "removed" if key not in after else "changed" if key in before else "added"
            self.latest.appendleft(PastChange(now, f"{server.backend}/{server.name}", what, account))
            self.counts[account.change.reason] += 1
        if step.decision.changes:
            self.settled_in += step.decision.settled_in
            self.decisions += 1
