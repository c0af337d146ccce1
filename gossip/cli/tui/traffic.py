"""Gets the health of the backends from a load balancer, for ``gossip top``."""

from time import monotonic
from typing import NamedTuple

from gossip.drain.health_query import HEALTH, HealthLine, Severity, decode_health
from gossip.drain.protocol import TAG
from gossip.ipc.client import Client, CommandRefusedError
from gossip.ipc.overview_bodies import Overview
from gossip.ipc.query_bodies import SendQuery

INTERVAL = 5.0
"""Seconds between two queries. Every member relays a query, so they are rarer than redraws."""
QUERY_TIMEOUT = 1.0
"""Seconds to wait for the response. The screen does not react to keys during this time."""


class TrafficReport(NamedTuple):
    """The health of the backends according to the load balancer `source`, with the worst backend first."""

    source: str = ""
    lines: tuple[HealthLine, ...] = ()


NO_TRAFFIC = TrafficReport()
"""The report for a cluster without a load balancer."""


class TrafficPoller:
    """Queries one load balancer, at most every `INTERVAL` seconds. After a timeout, it tries the next one."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._report = NO_TRAFFIC
        self._next_query = 0.0
        self._timeouts = 0

    def report(self, cluster: Overview) -> TrafficReport:
        """Return the latest report. The local agent is preferred if it is a load balancer."""
        names = [member.name for member in cluster.members if member.status == "alive" and TAG in member.tags]
        if not names:
            return NO_TRAFFIC
        if monotonic() >= self._next_query:
            names.sort(key=lambda name: (name != cluster.observer, name))
            source = names[self._timeouts % len(names)]
            lines = self._query(source)
            self._timeouts += not lines
            unknown = HealthLine(Severity.UNKNOWN, "no report on the backends; run 'gossip-lb status'")
            self._report = TrafficReport(source, tuple(lines or [unknown]))
            self._next_query = monotonic() + INTERVAL
        return self._report

    def _query(self, name: str) -> list[HealthLine]:
        request = SendQuery(HEALTH, b"", nodes=(name,), wants_acks=False, timeout_ns=int(QUERY_TIMEOUT * 1e9))
        try:
            for record in self._client.query(request):
                if record.type == "response":
                    return decode_health(record.payload)
        except CommandRefusedError:
            pass  # too many queries are running
        return []
