"""One simulated agent's tags and the deploys connected to it. Runs the real `HoldWatch` on virtual time."""

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress

from gossip.drain.hold_watch import WATCH_INTERVAL, HoldWatch
from gossip.drain.holds import Phase, holds_in, with_abandoned
from gossip.errors import LocalProtocolError
from gossip.sim.cluster import Cluster
from gossip.sim.host import Host, PauseMode


class SimulatedHoldKeeper:
    """Keeps the holds of the agent that has just started on `host`, until that agent stops."""

    def __init__(self, cluster: Cluster, host: Host, log: deque[str]) -> None:
        assert host.node is not None, "holds without an agent"
        self.host = host
        self.node = host.node
        self.owners: set[str] = set()  # the IDs of the deploys that are connected to this agent
        self.on_phase: Callable[[Phase], None] = lambda _: None  # called when a hold enters a phase
        self._cluster = cluster
        self._log = log
        self._hold_watch = HoldWatch(holds_in(host.tags), cluster.now)
        self._is_watching = False
        self._watch_soon()

    @property
    def responds(self) -> bool:
        """Whether the agent is still running, and is not paused."""
        return self.host.node is self.node and self.host.stall is PauseMode.NONE

    def set_tags(self, tags: Mapping[str, str]) -> None:
        """Announce `tags`, and save them for the agent's next start.

        Raises:
            LocalProtocolError: the agent is leaving, or the tags are too long.
        """
        host, now = self.host, self.host.local_time(self._cluster.now)
        self.node.set_tags(tags, now)
        for hold in holds_in(tags):
            if hold not in holds_in(host.tags):
                self.on_phase(hold.phase)
        host.tags = tags
        holds = ", ".join(f"{hold.id} {hold.phase}" for hold in holds_in(tags)) or "none"
        self._log.append(f"{self._cluster.now:9.3f}  {host.name} holds: {holds}")
        self._cluster.driver.flush(host)
        self._watch_soon()

    def _watch_soon(self) -> None:
        if not self._is_watching and any(hold.is_in_progress for hold in holds_in(self.node.tags)):
            self._is_watching = True
            self._cluster.schedule.at(self._cluster.now + WATCH_INTERVAL, self._watch)

    def _watch(self) -> None:
        """End or fail the holds whose deploys have died."""
        if self.host.node is not self.node:
            return
        self._is_watching = False
        if self.responds:
            for hold in self._hold_watch.abandoned(holds_in(self.node.tags), self.owners, self._cluster.now):
                with suppress(LocalProtocolError):  # the agent is leaving, and its successor will do this
                    self.set_tags(with_abandoned(self.node.tags, hold))
        self._watch_soon()
