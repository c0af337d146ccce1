"""Decides whether the 4xx responses of a soak reject its release. This module does no I/O.

Good releases send many 4xx too: to scanners, for the files of the old release's pages, and to clients that
have lost their sessions. But a good release also serves its share of the page loads. A release is therefore
rejected only if it serves nearly nothing, although many page loads must have reached it. Anything less is at
most a warning.

The responses of one page load succeed or fail together, so their number is weak evidence. Page loads are
estimated from the number of polls that saw traffic, and from the responses only on a busy site.
"""

from collections.abc import Mapping
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts, is_clearly_worse
from gossip.drain.hold_query import WHOLE_SHARE, Balancing, ClientErrors, Counters

MIN_CLIENT_ERRORS = 5
"""Fewer 4xx neither extend a soak nor cause a warning."""
MIN_WARNED_RATE = 0.25
RESPONSES_PER_PAGE = 50
"""Assumed for a page and its files. A high number underestimates the page loads."""
MIN_EXCESS = 3
"""The factor by which the 4xx must exceed a peer's. A scanner without cookies reaches all servers alike."""
MAX_TRAFFIC = 2
"""A server with more than this multiple of a peer's traffic has a client of its own, such as a scanner."""


class RejectionRule(NamedTuple):
    """What it takes to reject a release."""

    rate: float  # of 4xx among the release's responses
    suspect_rate: float  # extends the soak, so that a few early successes do not end it
    page_loads: int  # that should have reached the release
    polls: int  # that saw new 4xx of the release
    poll_rate: float = 0.0  # of those polls among all polls


REJECTION_RULES = {
    Balancing.PAGES: RejectionRule(rate=0.95, suspect_rate=0.8, page_loads=10, polls=15),
    # Here even a good release gets mostly requests for the old release's files. Round robin can also
    # give all pages to one server, until the traffic is so steady that page loads overlap.
    Balancing.REQUESTS: RejectionRule(rate=0.995, suspect_rate=0.995, page_loads=20, polls=60, poll_rate=0.8),
}
"""Sticky clients have no entry: all clients of a good release may have lost their sessions."""


class Reading(NamedTuple):
    """What one load balancer reports about one backend."""

    counters: Counters
    errors: ClientErrors

    def since(self, earlier: "Reading") -> tuple[Attempts, Attempts]:
        """Return the new responses of the release and of its peers. `Attempts.failed` counts the 4xx."""
        own = self.counters.responses - earlier.counters.responses, self.errors.own - earlier.errors.own
        peers = (
            self.counters.peer_responses - earlier.counters.peer_responses,
            self.errors.peers - earlier.errors.peers,
        )
        if min(*own, *peers) < 0:  # the load balancer has restarted
            return NO_ATTEMPTS, NO_ATTEMPTS
        return Attempts(*own), Attempts(*peers)


class ClientErrorJudge:
    """Adds up the 4xx of a release and of its peers in one backend."""

    def __init__(self) -> None:
        self._latest: dict[str, Reading] = {}  # by load balancer
        self._own = self._peers = NO_ATTEMPTS
        self._balancing = Balancing.CLIENTS
        self._expected_errors = self._expected_served = 0.0  # the peers' counts, at the release's weight
        self._expected_pages = 0.0
        self._polls = self._polls_with_errors = 0

    def add(self, readings: Mapping[str, Reading]) -> None:
        """Count one poll. `readings` are by load balancer."""
        page_chance, errors_before = 0.0, self._own.failed
        for balancer, reading in readings.items():
            own, peers = reading.since(self._latest.get(balancer, reading))
            self._latest[balancer] = reading
            self._own += own
            self._peers += peers
            self._balancing = reading.errors.balancing
            share = reading.errors.share
            scale = share / (WHOLE_SHARE - share) if share < WHOLE_SHARE else 0.0
            self._expected_errors += scale * peers.failed
            self._expected_served += scale * _served(peers)
            if scale and _served(peers) > 0:
                page_chance = share / WHOLE_SHARE
        self._expected_pages += page_chance
        self._polls += 1
        if self._own.failed > errors_before:
            self._polls_with_errors += 1

    @property
    def is_suspect(self) -> bool:
        """Whether more traffic may reject the release."""
        own, needed = self._own, REJECTION_RULES.get(self._balancing)
        if needed is None or own.failed < MIN_CLIENT_ERRORS:
            return False
        if own.failed <= MIN_EXCESS * self._expected_errors:
            return False
        if own.failure_rate < needed.suspect_rate:
            return False
        if self._polls_with_errors < needed.poll_rate * self._polls:
            return False
        return own.total <= MAX_TRAFFIC * self._expected_served

    @property
    def rejects(self) -> bool:
        """Whether the release answers nearly everything with 4xx, beyond doubt."""
        if not self.is_suspect:
            return False
        needed = REJECTION_RULES[self._balancing]
        if self._own.failure_rate < needed.rate:
            return False
        page_loads = max(self._expected_pages, self._expected_served / RESPONSES_PER_PAGE)
        return page_loads >= needed.page_loads and self._polls_with_errors >= needed.polls

    @property
    def warns(self) -> bool:
        """Whether the release has so many 4xx that the operator should look."""
        own = self._own
        if own.failed < MIN_CLIENT_ERRORS or own.failure_rate < MIN_WARNED_RATE:
            return False
        return not _served(own) or is_clearly_worse(own, self._peers)

    def describe(self, backend: str) -> str:
        """Return the comparison."""
        return (
            f"{self._own.failed} of {self._own.total} responses in {backend} were 4xx, "
            f"against {self._peers.failed} of {self._peers.total} on the other servers"
        )


def _served(attempts: Attempts) -> int:
    return attempts.total - attempts.failed
