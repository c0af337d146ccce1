"""The simulator's counterpart of `lb.drain.responder`: passes Serf queries to the real `DrainQueries`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from gossip.errors import LocalProtocolError
from gossip.serf.effects import QueryReceived
from gossip.sim.host import PauseMode
from lb.drain.open_queries import QUERY_NAMES, DrainQueries

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from lb.policy.reconciler import Reconciler
    from lb.sim.haproxy import SimulatedHAProxy


class SimulatedResponder:
    """Answers the queries that reach the load balancer on `host`, until its process stops."""

    def __init__(
        self, cluster: Cluster, host: Host, decisions: Reconciler, haproxy: SimulatedHAProxy
    ) -> None:
        self._cluster = cluster
        self._host = host
        self._node = host.node
        self._decisions = decisions
        self._haproxy = haproxy
        self._queries = DrainQueries(decisions, cluster.now + host.offset)
        self._is_polling = False

    def observe(self, effects: Sequence[Effect]) -> None:
        """Take the queries among the agent's effects."""
        for query in (effect.query for effect in effects if isinstance(effect, QueryReceived)):
            if query.name in QUERY_NAMES and self._decisions.member(query.source_node) is not None:
                self._queries.add(query, self._host.local_time(self._cluster.now))
                if not self._is_polling:
                    self._is_polling = True
                    self._cluster.schedule.at(self._cluster.now, self._poll)

    def _poll(self) -> None:
        host, node = self._host, self._host.node
        self._is_polling = not self._queries.is_empty
        if node is None or node is not self._node or not self._is_polling:
            return
        now = host.local_time(self._cluster.now)
        if host.stall is PauseMode.NONE:
            usage = self._haproxy.usage() if self._queries.needs_usage else None
            for response in self._queries.respond(usage, now):
                for query in response.queries:
                    with suppress(LocalProtocolError):  # this query has timed out
                        node.respond(query, response.payload, now)
            self._cluster.driver.flush(host)
        self._cluster.schedule.at(self._cluster.now + self._queries.poll_interval(now), self._poll)
