"""Gets the health of the backends from the load balancers, for ``gossip status`` and ``gossip top``."""

from collections.abc import Collection
from contextlib import suppress
from time import monotonic
from typing import NamedTuple

from gossip.drain.health_query import (
    FACTS,
    HEALTH,
    HOST_HEALTH,
    HealthLine,
    Severity,
    balancer_failed_text,
    decode_facts,
    decode_health,
    worst_first,
)
from gossip.drain.protocol import TAG
from gossip.drain.targets import service_names
from gossip.ipc.client import Client, CommandRefusedError
from gossip.ipc.overview_bodies import Overview
from gossip.ipc.query_bodies import SendQuery

INTERVAL = 5.0
"""Seconds between two queries of ``gossip top``. Every member relays a query, so they are rare."""
QUERY_TIMEOUT = 1.0
"""Seconds that ``gossip top`` waits for responses. The screen does not react to keys during this time."""


class TrafficReport(NamedTuple):
    """The health of the backends according to the load balancer `source`, with the worst line first."""

    source: str = ""
    lines: tuple[HealthLine, ...] = ()


NO_TRAFFIC = TrafficReport()
"""The report for a cluster without a load balancer."""


class TrafficPoller:
    """Queries the load balancers at most every `INTERVAL` seconds."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._report = NO_TRAFFIC
        self._next_query = 0.0

    def report(self, cluster: Overview) -> TrafficReport:
        """Return the latest report."""
        if monotonic() >= self._next_query:
            self._report = query_traffic(self._client, cluster, QUERY_TIMEOUT)
            self._next_query = monotonic() + INTERVAL
        return self._report


def query_traffic(client: Client, cluster: Overview, timeout: float) -> TrafficReport:
    """Query all load balancers, and return the worst report.

    One load balancer is not enough: a standby gets no requests, so it sees none of the clients' errors.
    """
    alive = _balancers(cluster, "alive")
    if not alive:
        failed = _balancers(cluster, "failed")
        return TrafficReport(
            "", tuple(HealthLine(Severity.UNKNOWN, balancer_failed_text(name)) for name in failed)
        )
    return worst_report(alive, query_balancers(client, HEALTH, alive, timeout))


def query_facts(client: Client, balancer: str, timeout: float) -> tuple[str, list[str]]:
    """Return the highlight and the facts of `balancer`'s recent traffic, or none after `timeout` seconds."""
    request = SendQuery(
        HOST_HEALTH, FACTS, (balancer,), {TAG: ".+"}, wants_acks=False, timeout_ns=int(timeout * 1e9)
    )
    with suppress(CommandRefusedError):  # too many queries are running
        for record in client.query(request):
            if record.type == "response":
                return decode_facts(record.payload)
    return "", []


def unused_services(client: Client, cluster: Overview, timeout: float) -> list[str]:
    """Return this host's services if every load balancer reports that the host has no server."""
    tags = next((member.tags for member in cluster.members if member.name == cluster.observer), {})
    services, alive = service_names(tags), _balancers(cluster, "alive")
    if not services or _balancers(cluster, "failed"):  # a failed load balancer's HAProxy may still run
        return []
    responses = query_balancers(client, HOST_HEALTH, alive, timeout)
    return services if all(responses.get(name) == [] for name in alive) else []


def query_notes(client: Client) -> tuple[str, ...]:
    """Return the agent's notes. An agent that rejects the command has none."""
    try:
        return client.notes()
    except CommandRefusedError:
        return ()


def worst_report(balancers: Collection[str], responses: dict[str, list[HealthLine]]) -> TrafficReport:
    """Return the response with the worst line, and name the `balancers` that have not responded."""
    reports = {name: responses[name] for name in balancers if responses.get(name)}
    severity = Severity.WARNING if reports else Severity.UNKNOWN
    missing = [
        HealthLine(severity, f"no report from load balancer {name}; run 'gossip-lb status' there")
        for name in balancers
        if name not in reports
    ]
    source = min(reports, key=lambda name: min(line.severity.rank for line in reports[name]), default="")
    return TrafficReport(source, tuple(worst_first([*reports.get(source, ()), *missing])))


def query_balancers(
    client: Client, query: str, balancers: Collection[str], timeout: float
) -> dict[str, list[HealthLine]]:
    """Send `query` to all load balancers. Return once `balancers` have responded, or after `timeout` s."""
    request = SendQuery(query, tags={TAG: ".+"}, wants_acks=False, timeout_ns=int(timeout * 1e9))
    responses = {}
    with suppress(CommandRefusedError):  # too many queries are running
        for record in client.query(request):
            if record.type == "response":
                responses[record.origin] = decode_health(record.payload)
            if responses.keys() >= set(balancers):
                break
    return responses


def _balancers(cluster: Overview, status: str) -> list[str]:
    return sorted(member.name for member in cluster.members if member.status == status and TAG in member.tags)
