"""What a load balancer remembers about each host's release, to tell its faults from other faults. No I/O.

The history is not stored. After a restart, each release has to serve well for `PROVING_TIME` again.
"""

import math
from collections.abc import Container
from enum import Enum, auto
from typing import NamedTuple

from gossip.drain.comparison import NO_ATTEMPTS, Attempts
from gossip.drain.thresholds import MIN_BASELINE

PROVING_TIME = 30.0
"""Seconds for which a release must serve well on a host before it counts as proven there."""

HostKey = tuple[str, str]
"""A backend and a member."""


class OldFault(Enum):
    """What was already wrong with a host's requests before its deploy."""

    NONE = auto()
    ERRORS = auto()  # it failed more requests than its peers
    OWN_OUTAGE = auto()  # it was ejected or failed most requests, while its peers served
    SHARED_OUTAGE = auto()  # the same, and its peers did no better


class ReleaseRecord(NamedTuple):
    """How one release has done on one host. Times are monotonic seconds."""

    release: str
    first_seen: float = math.inf
    well_since: float = math.inf
    is_proven: bool = False


class ReleaseHistory:
    """The record of each host's current release, and how the host served before its last deploy."""

    def __init__(self) -> None:
        self._records: dict[HostKey, ReleaseRecord] = {}
        self._before: dict[HostKey, Attempts] = {}
        self._faults_at_turn: dict[HostKey, OldFault] = {}  # the deploy may still be cancelled
        self._old_faults: dict[HostKey, OldFault] = {}

    def record(self, host: HostKey, release: str) -> ReleaseRecord:
        """Return the record of `release`, which `host` runs now."""
        record = self._records.get(host)
        return record if record and record.release == release else ReleaseRecord(release)

    def observe(self, host: HostKey, release: str, now: float, *, serves_well: bool) -> None:
        """Take one observation of a host. A release that is proven stays proven."""
        record = self.record(host, release)
        well_since = min(record.well_since, now) if serves_well else math.inf
        is_proven = record.is_proven or now >= well_since + PROVING_TIME
        self._records[host] = ReleaseRecord(release, min(record.first_seen, now), well_since, is_proven)
        if is_proven and self.old_fault(host) is not OldFault.ERRORS:
            self._old_faults.pop(host, None)  # the outage is over, so the next one is new

    def note_installation(self, host: HostKey) -> None:
        """Record that a deploy has changed `host`. Its release may have kept its name."""
        self._records.pop(host, None)
        self._old_faults[host] = self._faults_at_turn.get(host, OldFault.NONE)

    def old_fault(self, host: HostKey) -> OldFault:
        """Return the fault that `host` had before its last deploy."""
        return self._old_faults.get(host, OldFault.NONE)

    def note_fault(self, host: HostKey, fault: OldFault) -> None:
        """Record the fault of a host that is about to deploy. It becomes `old_fault` at the installation."""
        self._faults_at_turn[host] = fault

    def before(self, host: HostKey) -> Attempts:
        """Return the attempts of `host` before its last deploy, or no attempts if they are unknown."""
        return self._before.get(host, NO_ATTEMPTS)

    def note_before(self, host: HostKey, attempts: Attempts) -> None:
        """Record the recent `attempts` of a host that is about to deploy. An outage is ignored."""
        if attempts.total >= MIN_BASELINE and not attempts.mostly_fail:
            self._before[host] = attempts

    def retain(self, members: Container[str]) -> None:
        """Forget all hosts other than `members`."""
        for table in (self._records, self._before, self._faults_at_turn, self._old_faults):
            for host in [host for host in table if host[1] not in members]:
                del table[host]
