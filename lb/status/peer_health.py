"""Gets the other load balancers' worst problems for the dashboard. A standby sees no client's errors."""

import math
from collections.abc import Callable, Collection
from contextlib import suppress

import trio

from gossip.agent.agent import Agent
from gossip.drain.health_query import HEALTH, HealthLine, decode_health, worst_first
from gossip.errors import LocalProtocolError
from gossip.serf.queries import QueryRequest

MAX_AGE = 5.0
"""Seconds for which the responses are reused. Every member relays a query, so queries are rare."""
QUERY_TIMEOUT = 0.5


class PeerHealth:
    """Queries the load balancers that `peers` returns, and only on request."""

    def __init__(self, agent: Agent, peers: Callable[[], Collection[str]]) -> None:
        self._queries = agent.queries
        self._peers = peers
        self._lines: list[HealthLine] = []
        self._queried_at = -math.inf

    async def lines(self) -> list[HealthLine]:
        """Return the worst line of each other load balancer, worst first."""
        if trio.current_time() >= self._queried_at + MAX_AGE:
            self._queried_at = trio.current_time()
            with suppress(LocalProtocolError):  # too many queries are running
                self._lines = await self._query(self._peers())
        return self._lines

    async def _query(self, peers: Collection[str]) -> list[HealthLine]:
        if not peers:
            return []
        request = QueryRequest(
            name=HEALTH, payload=b"", nodes=tuple(peers), wants_acks=False, timeout=QUERY_TIMEOUT
        )
        return worst_first(
            HealthLine(line.severity, f"at {response.origin}, {line.text}")
            for response in await self._queries.collect(request, len(peers))
            for line in decode_health(response.payload)[:1]
        )
