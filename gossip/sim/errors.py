"""The exception that the simulator raises when an invariant is violated."""

from collections.abc import Iterable

from gossip.errors import GossipError


class InvariantViolationError(GossipError):
    """A checker found that the invariant `rule` was violated at the simulated time `at`.

    `history` has the log lines that led to the violation.
    """

    def __init__(self, rule: str, detail: str, at: float, history: Iterable[str] = ()) -> None:
        detail = "\n".join((detail, *history))
        super().__init__(f"{rule}: {detail} (at {at:.6f} s)")
        self.rule = rule
        self.detail = detail
        self.at = at
