"""The exception that the simulator raises when an invariant is violated."""

from gossip.errors import GossipError


class InvariantViolationError(GossipError):
    """A checker found that the invariant `rule` was violated at the simulated time `at`."""

    def __init__(self, rule: str, detail: str, at: float) -> None:
        super().__init__(f"{rule}: {detail} (at {at:.6f} s)")
        self.rule = rule
        self.detail = detail
        self.at = at
