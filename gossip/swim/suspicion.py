"""A suspicion of a member, whose timeout shrinks as other members confirm it (Lifeguard section 4.2).

A confirmation is independent only if its reporter probed the member itself. A push/pull entry repeats a
suspicion without naming the accuser. Such a second-hand report (`UNKNOWN_REPORTER`) can start a suspicion,
but never confirms one.

This module does not handle messages or timers. The caller reads `deadline` after each confirmation.
"""

from dataclasses import dataclass, field
from math import floor, log

from gossip.swim.evidence import Evidence, Origin, ProbeRecord

UNKNOWN_REPORTER = ""
"""The reporter name for a second-hand suspicion that came from a push/pull entry.

The suspicion is gossiped like any other, so that the suspect can refute it. The value cannot be mistaken for
a member, because no member has an empty name.
"""


def remaining_suspicion(confirmations: int, k: int, elapsed: float, minimum: float, maximum: float) -> float:
    """Return the seconds left after `confirmations` out of `k` have arrived. The result may be negative.

    This is the formula of memberlist's `suspicion.go`: max - (max - min) x ln(c+1)/ln(k+1). The timeout is
    rounded down to a millisecond, and is never below the minimum.
    """
    fraction = log(confirmations + 1) / log(k + 1)
    total = floor(1000 * (maximum - fraction * (maximum - minimum))) / 1000
    return max(total, minimum) - elapsed


@dataclass(slots=True, eq=False, repr=False)
class Suspicion:
    """The suspicion of one member: its accuser, its confirmers and its deadline."""

    reporter: str
    k: int
    minimum: float
    maximum: float
    started: float
    deadline: float = field(init=False)
    confirmers: list[str] = field(default_factory=list)  # in the order of arrival; at most k
    probe: ProbeRecord | None = None  # this node's most recent failed probe of the suspect
    origin: Origin = field(default_factory=Origin)
    health: int = 0  # this node's local health score when the suspicion started
    # The next three fields hold the results of this node's probes. See `gossip.swim.verification`.
    absent_since: float | None = None  # start of the first probe that found the suspect absent
    is_verified: bool = False  # a probe at least `restart_grace` later also found the suspect absent
    is_refused: bool = False  # in the latest probe, the suspect's host refused the TCP connection

    def __post_init__(self) -> None:
        # Without possible confirmers, there is no reason to wait longer than the minimum.
        self.deadline = self.started + (self.minimum if self.k < 1 else self.maximum)

    def confirm(self, reporter: str) -> bool:
        """Count `reporter` as an independent confirmation. Return whether to re-gossip its message.

        If the suspicion started second-hand, the first named reporter becomes the accuser and does not count
        as a confirmation, because the second-hand report may have originated from that same member.
        """
        if reporter == UNKNOWN_REPORTER:
            return False
        if self.reporter == UNKNOWN_REPORTER:
            self.reporter = reporter
            return self.k > 0
        if len(self.confirmers) >= self.k or reporter == self.reporter or reporter in self.confirmers:
            return False
        self.confirmers.append(reporter)
        self.deadline = self.started + remaining_suspicion(
            len(self.confirmers), self.k, 0.0, self.minimum, self.maximum
        )
        return True

    def evidence(self, reporter: str, incarnation: int) -> Evidence:
        """Return a snapshot of the evidence, when `reporter` starts, confirms or ends the suspicion.

        `incarnation` is the suspected incarnation, or the new incarnation if the suspect refuted.
        """
        return Evidence(
            reporter,
            self.reporter,
            tuple(self.confirmers),
            self.started,
            self.probe,
            self.origin,
            self.deadline,
            self.minimum,
            self.k,
            self.health,
            incarnation,
        )
