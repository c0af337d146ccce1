"""What each kind of trial does. A scenario gets a cluster without agents, and an empty directory."""

import time
from collections.abc import Callable
from functools import partial
from itertools import cycle, takewhile
from pathlib import Path

from benchmarks.comparison import costs
from benchmarks.comparison.broadcasts import busy, events, lose_datagrams, tags
from benchmarks.comparison.cluster import CALM, STARTS_PER_SECOND, Cluster
from benchmarks.comparison.figures import Measurements
from benchmarks.comparison.membership import change_tag, crash, join, leave, populate, under_load, vanish
from benchmarks.comparison.network import Bridge
from benchmarks.comparison.outages import count_removals, drop, outages
from benchmarks.comparison.site import Site

SAMPLES = 10
GUARD_SAMPLES = 3
CROWD_TIMEOUT = 120.0
LARGE_CALM = 15.0
"""Seconds for the machine to become idle after more than 100 agents have started."""
OUTAGE_SECONDS = (5, 20, 120)
CONVERGE_SECONDS = 120.0
"""Seconds after which `converge` begins no further change."""


def alone(cluster: Cluster, _: Path) -> Measurements:
    """Start single agents."""
    list(costs.start(cluster))  # fills the bytecode cache and the disk cache
    for _sample in range(SAMPLES):
        yield from costs.start(cluster)


def broadcasts(cluster: Cluster, _: Path) -> Measurements:
    """Measure a cluster at rest, and then with user events and tag changes at rising rates."""
    cluster.start(STARTS_PER_SECOND)
    cluster.converge()
    yield from costs.rest(cluster, seconds=12)
    yield from events(cluster, "event_1", rate=1, seconds=SAMPLES)
    yield from tags(cluster, "tags_1", rate=1, seconds=SAMPLES)
    yield from events(cluster, "event_3", rate=3, seconds=4)
    yield from tags(cluster, "tags_3", rate=3, seconds=4)
    yield from busy(cluster, seconds=6)
    yield from tags(cluster, "tags_10", rate=10, seconds=3)
    lose_datagrams()
    yield from events(cluster, "event_loss", rate=10, seconds=4)
    yield from tags(cluster, "tags_loss", rate=10, seconds=4)


def haproxy(cluster: Cluster, directory: Path) -> Measurements:
    """Let the servers behind HAProxy leave and crash. A new server replaces each of them."""
    site = Site(cluster, directory)
    populate(site)
    yield from under_load(site, [leave, join, crash, join] * SAMPLES)


def large(cluster: Cluster, _: Path) -> Measurements:
    """Measure user events in a large, busy cluster."""
    cluster.start(STARTS_PER_SECOND)
    cluster.converge()
    time.sleep(LARGE_CALM)
    yield from events(cluster, "event_large", rate=10, seconds=6)


def power_loss(cluster: Cluster, directory: Path) -> Measurements:
    """Let hosts vanish. A new host replaces each of them."""
    for figure, value in under_load(_bridged_site(cluster, directory), [vanish, join] * SAMPLES):
        if figure == "failed_requests":
            yield "vanish_failed_requests", value
        elif figure.startswith("vanish"):
            yield figure, value


def converge(cluster: Cluster, directory: Path) -> Measurements:
    """Repeat the events of ``gossip sim converge`` for a fixed time."""
    site = _bridged_site(cluster, directory, calm=CALM)
    deadline = time.monotonic() + CONVERGE_SECONDS
    changes = cycle([change_tag, leave, join, crash, join, vanish, join])
    yield from under_load(site, takewhile(lambda _: time.monotonic() < deadline, changes))


def outage(seconds: int, cluster: Cluster, directory: Path) -> Measurements:
    """Unplug up to a third of the hosts for `seconds`."""
    yield from outages(_bridged_site(cluster, directory), seconds, min(SAMPLES, cluster.size // 3))


def partition(cluster: Cluster, directory: Path) -> Measurements:
    """Cut the load balancer off from all hosts."""
    site = _bridged_site(cluster, directory)
    drop(site, [site.address], "INPUT -i switch")
    drop(site, [agent.host for agent in cluster.agents], f"INPUT -s {site.address}")
    yield "removed_partition", count_removals(site)


def one_way(cluster: Cluster, directory: Path) -> Measurements:
    """Let a quarter of the agents receive gossip, but send none."""
    site = _bridged_site(cluster, directory)
    hosts = [agent.host for agent in cluster.agents[: cluster.size // 4]]
    for protocol in ("udp", "tcp"):
        drop(site, hosts, f"OUTPUT -p {protocol} -m multiport --ports 7946")
    yield "removed_one_way", count_removals(site)


def loss(cluster: Cluster, directory: Path) -> Measurements:
    """Lose 30% of all packets between hosts, including those of the health checks."""
    site = _bridged_site(cluster, directory)
    hosts = [site.address, *(agent.host for agent in cluster.agents)]
    drop(site, hosts, "INPUT ! -i lo -m statistic --mode random --probability 0.3")
    yield "removed_loss", count_removals(site)


def _bridged_site(cluster: Cluster, directory: Path, calm: float = LARGE_CALM) -> Site:
    cluster.network = Bridge()
    site = Site(cluster, directory)
    populate(site)
    time.sleep(calm)  # other trials have started at the same time
    return site


def crowd(cluster: Cluster, directory: Path) -> Measurements:
    """Start many agents. They share one web server, so that only the agents' starts take time."""
    site = Site(cluster, directory)
    site.start_web_server("0.0.0.0")
    began = cluster.start(STARTS_PER_SECOND)
    yield "crowd", site.written_at(CROWD_TIMEOUT) - began


def guard(cluster: Cluster, directory: Path) -> Measurements:
    """Take a few samples of the figures that `make bench-guard` checks."""
    site = Site(cluster, directory)
    populate(site)
    yield from costs.rest(cluster, seconds=6)
    yield from under_load(site, [leave, join] * GUARD_SAMPLES)
    yield from busy(cluster, seconds=3)


Scenario = Callable[[Cluster, Path], Measurements]
WAITING_SCENARIOS: dict[str, Scenario] = {
    **{scenario.__name__: scenario for scenario in (power_loss, partition, one_way, loss)},
    **{f"outage_{seconds}": partial(outage, seconds) for seconds in OUTAGE_SECONDS},
}
"""These scenarios mostly wait for timeouts, so their trials run side by side."""
SCENARIOS: dict[str, Scenario] = {
    **{
        scenario.__name__: scenario
        for scenario in (alone, broadcasts, haproxy, large, crowd, guard, converge)
    },
    **WAITING_SCENARIOS,
}
