"""What a load balancer remembers about each host's release, to tell its faults from other faults. No I/O.

The history is not stored. After a restart, each release has to serve well for `PROVING_TIME` again.
"""

import math
from collections.abc import Container
from typing import NamedTuple

from gossip.drain.comparison import MIN_BASELINE, NO_ATTEMPTS, Attempts

PROVING_TIME = 30.0
"""Seconds for which a release must serve well on a host before it counts as proven there."""

HostKey = tuple[str, str]
"""A backend and a member."""


class ReleaseRecord(NamedTuple):
    """How one release has done on one host. Times are monotonic seconds."""

    release: str
    first_seen: float = math.inf
    well_since: float = math.inf
    is_proven: bool = False


class ReleaseHistory:
    """The record of each host's current release, and the host's attempts before its last deploy."""

    def __init__(self) -> None:
        self._records: dict[HostKey, ReleaseRecord] = {}
        self._before: dict[HostKey, Attempts] = {}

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

    def note_installation(self, host: HostKey) -> None:
        """Record that a deploy has changed `host`. Its release may have kept its name."""
        self._records.pop(host, None)

    def before(self, host: HostKey) -> Attempts:
        """Return the attempts of `host` before its last deploy, or no attempts if they are unknown."""
        return self._before.get(host, NO_ATTEMPTS)

    def note_before(self, host: HostKey, attempts: Attempts) -> None:
        """Record the recent `attempts` of a host that is about to deploy. An outage is ignored."""
        if attempts.total >= MIN_BASELINE and not attempts.mostly_fail:
            self._before[host] = attempts

    def retain(self, members: Container[str]) -> None:
        """Forget all hosts other than `members`."""
        self._records = {host: each for host, each in self._records.items() if host[1] in members}
        self._before = {host: each for host, each in self._before.items() if host[1] in members}
