"""What the balancers of one cluster run: a digest of each one's servers, and for how long it differs.

Balancers decide on their own, so they differ for a moment at each change, and where servers come and go all
the time they differ often. Only one whose servers stay as they are although ours are others has drifted.
"""

from __future__ import annotations

import math
from hashlib import sha256
from typing import TYPE_CHECKING

from msgspec import Struct

from lb.haproxy.config.parser import configured_servers, weights

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

DIGEST_BYTES = 8
CALM = 5.0
"""Seconds after a change of our servers until the others are told: by then they have made the same one."""
AT_MOST = 20.0
"""Seconds until they are told although our servers go on changing."""
REGULAR = 300.0
"""Seconds after which they are told again: a message may be lost, and a network may have been cut."""
ASK_INTERVAL = 30.0
"""Seconds between two questions about the same difference: an answer may be lost, too."""


def servers_digest(content: bytes, backends: Sequence[str]) -> bytes:
    """Return the digest of the servers that `content` has in `backends`.

    Names of backends and servers do not count: they may come from a person's own file.
    """
    weight_of = weights(content)
    servers = sorted(
        (backends.index(place.name.backend), place.host, place.port, weight_of[place.name])
        for place in configured_servers(content)
        if place.name.backend in backends and place.host is not None
    )
    return sha256(repr(servers).encode()).digest()[:DIGEST_BYTES]


class PeerDigest(Struct, frozen=True):
    """The word of another balancer: its digest, since when it is not ours, and when it was last heard."""

    digest: bytes
    since: float
    at: float


class ServerDigests:
    """Our digest and those of the others; `patience` is how long (seconds) a change may take everywhere."""

    def __init__(self, patience: float) -> None:
        self.ours: bytes | None = None
        self._patience = patience
        self._heard: dict[str, PeerDigest] = {}
        self._changed: tuple[float, float] | None = None  # first and last change that nobody was told of
        self._told_at = math.inf  # ours is not known yet
        self._asked_at = -math.inf

    def run(self, digest: bytes, now: float) -> None:
        """Our HAProxy runs servers with this digest."""
        if digest == self.ours:
            return
        for name, heard in self._heard.items():
            if heard.digest == self.ours:
                self._heard[name] = PeerDigest(heard.digest, now, heard.at)
        self.ours = digest
        self._changed = (self._changed[0] if self._changed else now, now)

    def hear(self, name: str, digest: bytes, now: float) -> None:
        """The balancer `name` runs servers with this digest."""
        known = self._heard.get(name)
        is_as_before = known is not None and known.digest == digest and digest != self.ours
        self._heard[name] = PeerDigest(digest, known.since if known and is_as_before else now, now)

    def ask(self, now: float) -> None:
        """All others are asked, and told our digest."""
        self._asked_at = now
        self.tell(now)

    def tell(self, now: float) -> None:
        """All others know our digest, be it from one who has the same."""
        self._changed = None
        self._told_at = now

    def keep(self, names: Collection[str]) -> None:
        """Forget all balancers but these."""
        self._heard = {name: heard for name, heard in self._heard.items() if name in names}

    @property
    def drifted(self) -> dict[str, float]:
        """The balancers that have other servers for longer than a change takes, and since when."""
        return {
            name: heard.since for name, heard in self._differing.items() if heard.at >= self._lasts_at(heard)
        }

    @property
    def ask_at(self) -> float:
        """When to ask the others next: before a difference counts as a drift, it is asked about once more."""
        moments = [self._told_at + REGULAR]
        unsure = [heard for heard in self._differing.values() if heard.at < self._lasts_at(heard)]
        moments += [max(self._lasts_at(heard), self._asked_at + ASK_INTERVAL) for heard in unsure]
        if self._changed:
            first, last = self._changed
            moments.append(min(last + CALM, first + AT_MOST))
        return min(moments)

    @property
    def _differing(self) -> dict[str, PeerDigest]:
        return {name: heard for name, heard in self._heard.items() if heard.digest != self.ours}

    def _lasts_at(self, heard: PeerDigest) -> float:
        return heard.since + self._patience
