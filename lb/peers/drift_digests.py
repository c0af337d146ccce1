"""Detects drift between load balancers by comparing digests of their server lists.

Each balancer makes its own decisions, so server lists differ briefly after every change. In a cluster with
constant churn they differ often. A balancer has drifted only if its list stays the same, and different from
the local list, for longer than a change takes to reach all balancers.
"""

import math
from collections.abc import Collection, Sequence
from hashlib import sha256
from typing import NamedTuple

from msgspec import Struct

from lb.haproxy.config.parsed_config import ParsedConfig

DIGEST_BYTES = 8
SEND_DELAY = 5.0
"""Seconds from a local change until the digest is sent. By then the peers have made the same change."""
MAX_SEND_DELAY = 20.0
"""Maximum seconds until the digest is sent, if the local servers keep changing."""
RESEND_INTERVAL = 300.0
"""Seconds between periodic resends, which make up for lost messages and network partitions."""
RECHECK_INTERVAL = 30.0
"""Minimum seconds between queries that recheck a difference. A response can be lost, too."""


class ListDigests(NamedTuple):
    """Two digests of one server list. Two lists are equal if either digest is equal.

    Neither digest depends on the names of the servers, which can differ between user-managed files.

    Attributes:
        by_position: identifies each backend by its position in the settings, because its name can differ
            between user-managed files too. All releases must compute this digest from the same text.
        by_name: identifies each backend by its name, because a reload can add backends in another order than
            a start.
    """

    by_position: bytes
    by_name: bytes

    def matches(self, other: "ListDigests") -> bool:
        """Return whether `other` describes the same servers."""
        return self.by_position == other.by_position or self.by_name == other.by_name


def list_digests(config: ParsedConfig, backends: Sequence[str]) -> ListDigests:
    """Return the digests of the servers that `config` has in `backends`."""
    positions = {name: position for position, name in enumerate(backends)}
    servers = [
        (name.backend, line.address.host, line.address.port, line.weight)
        for name, line in config.servers.items()
        if name.backend in positions and line.address.host is not None
    ]
    numbered = [(positions[backend], *rest) for backend, *rest in servers]
    return ListDigests(_digest(sorted(numbered)), _digest(sorted(servers)))


def _digest(servers: Sequence[object]) -> bytes:
    return sha256(repr(servers).encode()).digest()[:DIGEST_BYTES]


class PeerDigest(Struct, frozen=True):
    """A peer's digest, since when it has differed from the local digest, and when it was last received."""

    digest: bytes
    since: float
    at: float


class ServerDigests:
    """The local digest and the peers' digests. A difference is drift once it lasts `grace_period` seconds."""

    def __init__(self, grace_period: float) -> None:
        self.ours: bytes | None = None
        self._grace_period = grace_period
        self._peers: dict[str, PeerDigest] = {}
        self._changed: tuple[float, float] | None = None  # first and last change since the digest was sent
        self._sent_at = math.inf  # the local digest is not known yet
        self._queried_at = -math.inf

    def set_local(self, digest: bytes, now: float) -> None:
        """Record the digest of the servers that the local HAProxy runs."""
        if digest == self.ours:
            return
        for name, peer in self._peers.items():
            if peer.digest == self.ours:
                self._peers[name] = PeerDigest(peer.digest, now, peer.at)
        self.ours = digest
        self._changed = (self._changed[0] if self._changed else now, now)

    def set_peer(self, name: str, digest: bytes, now: float) -> None:
        """Record the digest that the balancer `name` has reported."""
        known = self._peers.get(name)
        still_differs = known is not None and known.digest == digest and digest != self.ours
        self._peers[name] = PeerDigest(digest, known.since if known and still_differs else now, now)

    def mark_queried(self, now: float) -> None:
        """Record that a query with the local digest was sent to all peers."""
        self._queried_at = now
        self.mark_sent(now)

    def mark_sent(self, now: float) -> None:
        """Record that all peers have received the local digest, possibly from a peer with the same digest."""
        self._changed = None
        self._sent_at = now

    def retain(self, names: Collection[str]) -> None:
        """Forget all balancers that are not in `names`."""
        self._peers = {name: peer for name, peer in self._peers.items() if name in names}

    @property
    def drifted(self) -> dict[str, float]:
        """The balancers that have drifted, each with the time at which its servers began to differ."""
        return {
            name: peer.since for name, peer in self._differing.items() if peer.at >= self._drift_time(peer)
        }

    @property
    def next_query(self) -> float:
        """When to query the peers next. A difference is rechecked once before it counts as drift."""
        times = [self._sent_at + RESEND_INTERVAL]
        unconfirmed = [peer for peer in self._differing.values() if peer.at < self._drift_time(peer)]
        times += [max(self._drift_time(peer), self._queried_at + RECHECK_INTERVAL) for peer in unconfirmed]
        if self._changed:
            first, last = self._changed
            times.append(min(last + SEND_DELAY, first + MAX_SEND_DELAY))
        return min(times)

    @property
    def _differing(self) -> dict[str, PeerDigest]:
        return {name: peer for name, peer in self._peers.items() if peer.digest != self.ours}

    def _drift_time(self, peer: PeerDigest) -> float:
        return peer.since + self._grace_period
