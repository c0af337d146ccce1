"""Compares a new release's share of 5xx responses with that of the other servers in its backend."""

from collections.abc import Mapping
from math import sqrt

from msgspec.structs import astuple

from gossip.drain.hold_query import Counters, Report

MIN_ERRORS = 5
"""5xx responses below which a release is never rejected."""
MIN_EXCESS = 0.02
"""The amount by which the release's error rate must exceed that of its peers."""
MIN_Z_SCORE = 3.0
"""Standard errors by which the two rates must differ, so that chance rarely rejects a good release."""


class Soak:
    """Adds up the load balancers' counters from their first reports on."""

    def __init__(self) -> None:
        self.totals: dict[str, Counters] = {}  # by backend
        self._latest: dict[tuple[str, str], Counters] = {}

    def add(self, reports: Mapping[str, Report]) -> None:
        """Count what has happened since each load balancer's previous report."""
        for balancer, report in reports.items():
            for backend, counters in report.counters.items():
                previous = self._latest.get((balancer, backend), counters)
                self._latest[balancer, backend] = counters
                steps = [new - old for new, old in zip(astuple(counters), astuple(previous), strict=True)]
                # A counter falls when HAProxy reloads, or when a peer starts its own deploy.
                own, peers = (pair if 0 <= pair[1] <= pair[0] else [0, 0] for pair in (steps[:2], steps[2:]))
                total = astuple(self.totals.get(backend, Counters()))
                self.totals[backend] = Counters(*map(sum, zip(total, (*own, *peers), strict=True)))

    def rejection(self) -> str:
        """Return why the release is clearly worse than its peers, or ""."""
        worse = (backend for backend, counters in self.totals.items() if is_clearly_worse(counters))
        return next((self.describe(backend) for backend in worse), "")

    def describe(self, backend: str) -> str:
        """Return the comparison for one backend."""
        total = self.totals[backend]
        return (
            f"{total.errors} of {total.responses} responses in {backend} were 5xx, "
            f"against {total.peer_errors} of {total.peer_responses} on the other servers"
        )


def is_clearly_worse(total: Counters) -> bool:
    """Return whether a server fails more often than its peers, by a two-proportion z-test.

    Without responses from peers, the server is compared with an error rate of zero.
    """
    if total.errors < MIN_ERRORS:
        return False
    rate = total.errors / total.responses
    if not total.peer_responses:
        return rate >= MIN_EXCESS
    excess = rate - total.peer_errors / total.peer_responses
    pooled = (total.errors + total.peer_errors) / (total.responses + total.peer_responses)
    standard_error = sqrt(pooled * (1 - pooled) * (1 / total.responses + 1 / total.peer_responses))
    return excess >= max(MIN_EXCESS, MIN_Z_SCORE * standard_error)
