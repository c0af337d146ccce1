"""Decides whether a server is clearly worse than its baselines. No I/O.

The soak, the stop of a release, the status and ejection all ask `is_clearly_worse`. It has two baselines:

- The *peers* are other servers during the same time. They show a fault that all servers share.
- The time *before* a deploy shows the errors that the application already had.

Callers ask again after every poll, so a test at the usual 5% level would soon be wrong. The function uses the
likelihood ratio of "two failure rates" to "one failure rate". If the rates are equal, the ratio exceeds
``1 / p`` with a probability of about ``p`` or less, even for a handful of failures. A z-test lacks that
property.
"""

from math import log

from msgspec import Struct

from gossip.drain.thresholds import (
    ASSUMED_ATTEMPTS,
    ASSUMED_FAILURES,
    DEFAULT_CONFIDENCE,
    MIN_BASELINE,
    MIN_EXCESS,
    Confidence,
)


class Attempts(Struct, frozen=True, array_like=True, gc=False):
    """A number of attempts to serve a request, and how many of them did not end well."""

    total: int = 0
    failed: int = 0

    def __add__(self, other: "Attempts") -> "Attempts":
        return Attempts(self.total + other.total, self.failed + other.failed)

    def __sub__(self, other: "Attempts") -> "Attempts":
        return Attempts(self.total - other.total, self.failed - other.failed)

    @property
    def failure_rate(self) -> float:
        """The share of the attempts that failed, or 0 without attempts."""
        return self.failed / self.total if self.total else 0.0

    @property
    def mostly_fail(self) -> bool:
        """Whether more than half of the attempts failed."""
        return 2 * self.failed > self.total


NO_ATTEMPTS = Attempts()
ASSUMED_BASELINE = Attempts(ASSUMED_ATTEMPTS, ASSUMED_FAILURES)


def is_clearly_worse(
    own: Attempts,
    peers: Attempts,
    before: Attempts = NO_ATTEMPTS,
    confidence: Confidence = DEFAULT_CONFIDENCE,
) -> bool:
    """Return whether `own` fails more often than chance, a shared fault or an old fault can explain.

    `peers` must cover the same time as `own`. Either baseline may be empty.
    """
    if own.failed < confidence.min_failed:
        return False
    if _explains(peers, own, confidence):
        return False
    has_peers = peers.total >= min(MIN_BASELINE, own.total)
    # An old fault does not excuse a server that is useless while its peers work.
    is_useless = has_peers and own.mostly_fail
    if not is_useless and _explains(before, own, confidence):
        return False
    if has_peers:
        return _exceeds(own, peers, confidence)
    return _exceeds(own, before if before.total >= MIN_BASELINE else ASSUMED_BASELINE, confidence)


def _explains(baseline: Attempts, own: Attempts, confidence: Confidence) -> bool:
    """Return whether `baseline` has failures of the same order as `own`."""
    is_similar = 2 * baseline.failure_rate >= own.failure_rate
    return is_similar and not _exceeds(own, baseline, confidence)


def _exceeds(own: Attempts, baseline: Attempts, confidence: Confidence) -> bool:
    if own.failure_rate - baseline.failure_rate < MIN_EXCESS:
        return False
    evidence = _log_likelihood(own) + _log_likelihood(baseline) - _log_likelihood(own + baseline)
    return evidence >= -log(confidence.false_alarms)


def _log_likelihood(attempts: Attempts) -> float:
    """Return the log-likelihood of `attempts` under their own failure rate."""
    counts = (attempts.failed, attempts.total - attempts.failed)
    return sum(count * log(count / attempts.total) for count in counts if count > 0)
