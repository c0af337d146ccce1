"""A model of a Serf event handler that writes the live members to haproxy.cfg after each batch of events."""

from collections.abc import Sequence

from gossip.serf.effects import Effect, MemberFailed, MemberJoined, MemberLeft, MemberUpdated
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.host import Host
from gossip.sim.observer import Observer

BATCH_TIME = 1.0
"""Seconds from a batch's first event to the handler. Serf waits longer if more events follow."""


class SerfHandler(Observer):
    """The handler of the agent on `host`. That agent must keep running."""

    def __init__(self, cluster: Cluster, host: Host) -> None:
        self.members: set[str] = set()  # that were alive at the last swap
        self.swaps: list[tuple[float, set[str]]] = []  # the time, and the members added or removed
        self._cluster = cluster
        self._host = host
        self._has_batch = False

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Begin a batch at the agent's first member event."""
        if host is not self._host or self._has_batch:
            return
        if any(
            isinstance(each, MemberJoined | MemberUpdated | MemberLeft | MemberFailed) for each in effects
        ):
            self._has_batch = True
            self._cluster.schedule.at(now + BATCH_TIME, self._run)

    def _run(self) -> None:
        assert self._host.node is not None, "a handler without an agent"
        self._has_batch = False
        alive = {member.name for member in self._host.node.members() if member.status is MemberStatus.ALIVE}
        if alive != self.members:
            self.swaps.append((self._cluster.now, alive ^ self.members))
            self.members = alive
