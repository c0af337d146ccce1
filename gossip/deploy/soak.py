"""Compares a new release's share of 5xx responses with that of the other servers in its backend.

A soak rejects a release as soon as it is clearly worse. If the soak's time is over and the responses allow no
judgement, it goes on for up to `MAX_EXTENSION`. What remains in doubt then is a warning.
"""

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
MIN_RESPONSES = 20
"""Responses below which the absence of errors proves too little."""
MAX_EXTENSION = 60.0
"""Seconds by which a soak may outlast its time while it waits for more responses."""
MIN_FINAL_ERRORS = 2
"""5xx responses that reject a release at the end of the extension, if they are most of its responses."""
MIN_UNANSWERED = 3
"""Requests in flight from which a server that has sent no response at all counts as hung."""


class Soak:
    """Adds up the load balancers' counters from their first reports on."""

    def __init__(self) -> None:
        self.totals: dict[str, Counters] = {}  # by backend
        self._latest: dict[tuple[str, str], Counters] = {}
        self._in_flight: dict[str, int] = {}  # by load balancer

    def add(self, reports: Mapping[str, Report]) -> None:
        """Count what has happened since each load balancer's previous report."""
        for balancer, report in reports.items():
            self._in_flight[balancer] = report.requests
            for backend, counters in report.counters.items():
                previous = self._latest.get((balancer, backend), counters)
                self._latest[balancer, backend] = counters
                steps = [new - old for new, old in zip(astuple(counters), astuple(previous), strict=True)]
                # A counter falls when the load balancer restarts.
                own, peers = (pair if 0 <= pair[1] <= pair[0] else [0, 0] for pair in (steps[:2], steps[2:]))
                total = astuple(self.totals.get(backend, Counters()))
                self.totals[backend] = Counters(*map(sum, zip(total, (*own, *peers), strict=True)))

    def rejection(self, *, is_over: bool = False) -> str:
        """Return why the release is clearly worse than its peers, or "". `is_over`: the soak's time is up."""
        for backend, total in self.totals.items():
            if is_clearly_worse(total):
                return self.describe(backend)
        in_flight, totals = sum(self._in_flight.values()), self.totals.values()
        has_responded = any(total.responses for total in totals)
        have_peers_responded = sum(total.peer_responses for total in totals) >= MIN_RESPONSES
        if is_over and in_flight >= MIN_UNANSWERED and have_peers_responded and not has_responded:
            return f"this host has {in_flight} requests in flight, and has responded to none"
        return ""

    def final_rejection(self) -> str:
        """Return why the release is rejected although no more responses can be awaited, or ""."""
        for backend, total in self.totals.items():
            mostly_fails = total.errors >= MIN_FINAL_ERRORS and 2 * total.errors > total.responses
            if mostly_fails and _excess(total) >= 1 / 2:
                return self.describe(backend)
        return ""

    def needs_more(self) -> bool:
        """Return whether a backend has traffic, but its responses allow no judgement yet."""
        with_traffic = (total for total in self.totals.values() if total.responses or total.peer_responses)
        return any(map(_is_in_doubt, with_traffic))

    def warnings(self) -> list[str]:
        """Return what the soak could not show."""
        if not any(total.responses for total in self.totals.values()):
            return ["the soak has shown nothing: no load balancer counted an HTTP response from this host"]
        in_doubt = (backend for backend, total in self.totals.items() if _is_in_doubt(total))
        return [f"the soak has seen too few responses to judge: {self.describe(each)}" for each in in_doubt]

    def describe(self, backend: str) -> str:
        """Return the comparison for one backend."""
        total = self.totals[backend]
        return (
            f"{total.errors} of {total.responses} responses in {backend} were 5xx, "
            f"against {total.peer_errors} of {total.peer_responses} on the other servers"
        )


def _is_in_doubt(total: Counters) -> bool:
    return total.responses < MIN_RESPONSES or _excess(total) >= MIN_EXCESS


def _excess(total: Counters) -> float:
    """Return the amount by which a server's error rate exceeds that of its peers. It must have responses."""
    return total.errors / total.responses - total.peer_errors / max(1, total.peer_responses)


def is_clearly_worse(total: Counters) -> bool:
    """Return whether a server fails more often than its peers, by a two-proportion z-test.

    Without responses from peers, the server is compared with an error rate of zero.
    """
    if total.errors < MIN_ERRORS:
        return False
    if not total.peer_responses:
        return _excess(total) >= MIN_EXCESS
    pooled = (total.errors + total.peer_errors) / (total.responses + total.peer_responses)
    standard_error = sqrt(pooled * (1 - pooled) * (1 / total.responses + 1 / total.peer_responses))
    return _excess(total) >= max(MIN_EXCESS, MIN_Z_SCORE * standard_error)
