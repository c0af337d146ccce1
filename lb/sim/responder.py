"""Runs the real `DrainQueries` of a load balancer on virtual time, as `lb.queries.responder` does on Trio."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from gossip.errors import LocalProtocolError
from gossip.serf.effects import QueryReceived
from gossip.sim.host import PauseMode
from lb.queries.open_queries import DrainQueries

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from gossip.serf.effects import Effect
    from gossip.serf.queries import IncomingQuery
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from lb.policy.snapshot import Policy
    from lb.queries.open_queries import PendingResponse
    from lb.sim.traffic_monitor import TrafficMonitor


class SimulatedResponder:
    """Answers the queries that reach the load balancer on `host`, until its process stops.

    `on_leave` gets each response to a leave, because the simulator sends those queries past the network.
    """

    def __init__(
        self,
        cluster: Cluster,
        host: Host,
        policy: Policy,
        monitor: TrafficMonitor,
        on_leave: Callable[[PendingResponse], None],
    ) -> None:
        self._cluster = cluster
        self._host = host
        self._node = host.node
        self._monitor = monitor
        self._on_leave = on_leave
        self._queries = DrainQueries(policy, monitor.error_rates, monitor.now, monitor.history)
        policy.on_member.append(self._queries.observe)
        self._is_polling = False

    def observe(self, effects: Sequence[Effect]) -> None:
        """Take the agent's effects."""
        for effect in effects:
            if isinstance(effect, QueryReceived):
                self.receive(effect.query)

    def receive(self, query: IncomingQuery) -> None:
        """Take one query."""
        assert self._node is not None, "a responder without an agent"
        self._queries.add(query, self._node.member(query.source_node), self._monitor.now)
        if not self._is_polling:
            self._is_polling = True
            self._cluster.schedule.at(self._cluster.now, self._poll)

    def _poll(self) -> None:
        host, node = self._host, self._host.node
        self._is_polling = not self._queries.is_empty
        if node is None or node is not self._node or not self._is_polling:
            return
        if host.stall is PauseMode.NONE:
            for response in self._queries.respond(self._monitor.read(), self._monitor.now):
                if response.leave is not None:
                    self._on_leave(response)
                    continue
                for query in response.queries:
                    with suppress(LocalProtocolError):  # this query has timed out
                        node.respond(query, response.payload, host.local_time(self._cluster.now))
                self._cluster.driver.flush(host)
        self._cluster.schedule.at(
            self._cluster.now + self._queries.poll_interval(self._monitor.now), self._poll
        )
