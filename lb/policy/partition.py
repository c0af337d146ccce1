"""Counts the failed members that may be on the other side of a network partition.

A partition shrinks the cluster in one step. Hosts that are killed and replaced do not shrink it. Hosts that
are killed one by one are removed one by one. So a failure stops counting when a new member joins instead, or
when the failed member's server has been removed.
"""

RECENT_FAILURE_TIME = 300.0
"""The most seconds for which a failed member counts."""


class UnexplainedFailures:
    """The members for `lb.policy.inputs.PolicyInputs.others_lost`."""

    def __init__(self) -> None:
        self._failed_at: dict[str, float] = {}  # oldest first

    def note_failure(self, member: str, now: float) -> None:
        """Count `member` from `now` on."""
        self._failed_at[member] = now

    def note_new_member(self) -> None:
        """Take a new member as the replacement of the member that failed last."""
        if self._failed_at:
            self._failed_at.popitem()

    def forget(self, member: str) -> None:
        """Stop counting `member`, because it has returned or is known to be gone."""
        self._failed_at.pop(member, None)

    def count(self, now: float) -> int:
        """Return the number of failures that count."""
        return sum(now < at + RECENT_FAILURE_TIME for at in self._failed_at.values())
