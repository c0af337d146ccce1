"""Records the cluster size that each member reports every second, as in section 7 of the Rapid paper.

A member's reported size counts the members that it lists as alive or suspect, including itself. A member is
*healthy* if the fault does not affect it. The statistics are about the views of healthy members.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from gossip.serf.effects import MemberFailed, MemberJoined
from gossip.sim.observer import Observer

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host


class Second(msgspec.Struct, frozen=True, array_like=True):
    """The smallest and largest size that healthy members report in one second, and how many sizes differ."""

    at: float
    low: int
    high: int
    distinct: int


class Views(Observer):
    """Tracks the views of all members. `since` is the time at which the fault begins."""

    def __init__(self, cluster: Cluster, victims: Collection[str], since: float) -> None:
        self.seconds: list[Second] = []
        self.unique: set[int] = set()  # all sizes that any member has reported
        self.removals = 0  # removals of victims from healthy members' views
        self.returns = 0
        self.wrong_removals = 0  # removals of healthy members from healthy members' views
        self.first = self.last = -1.0  # times of the first and last removal of a victim by a healthy member
        self._cluster = cluster
        self._victims = frozenset(victims)
        self._since = since
        self._sizes: dict[str, int] = {}

    def started(self, host: Host, now: float) -> None:
        """Start tracking the size that `host` reports."""
        self._sizes[host.name] = 0

    def stopped(self, host: Host, now: float) -> None:
        """Stop tracking the size that `host` reports."""
        del self._sizes[host.name]

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Update the size that `host` reports, and count removals and returns."""
        for effect in effects:
            if isinstance(effect, MemberJoined):
                self._sizes[host.name] += 1
                if now >= self._since and self._concerns(host, effect.member.name):
                    self.returns += 1
            elif isinstance(effect, MemberFailed):
                self._sizes[host.name] -= 1
                if self._concerns(host, effect.member.name):
                    self.removals += 1
                    self.first = now if self.first < 0 else self.first
                    self.last = now
                elif host.name not in self._victims:
                    self.wrong_removals += 1

    def ticked(self, now: float) -> None:
        """Record the sizes for this second."""
        sizes = {size for name, size in self._sizes.items() if name not in self._victims}
        self.unique.update(self._sizes.values())
        if sizes:
            self.seconds.append(Second(now, min(sizes), max(sizes), len(sizes)))

    def check(self) -> None:
        """Assert that the tracked sizes match the nodes' member lists. A mismatch is a bug in this class."""
        for host in self._cluster.up():
            assert host.node is not None
            alive = sum(member.status is member.status.ALIVE for member in host.node.members())
            assert self._sizes[host.name] == alive, (host, self._sizes[host.name], alive)

    def _concerns(self, host: Host, subject: str) -> bool:
        return subject in self._victims and host.name not in self._victims
