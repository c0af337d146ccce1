"""What each kind of trial does. A scenario gets a cluster without agents, and an empty directory."""

from pathlib import Path

from benchmarks.comparison import costs
from benchmarks.comparison.broadcasts import busy, events, lose_datagrams, tags
from benchmarks.comparison.cluster import STARTS_PER_SECOND, Cluster
from benchmarks.comparison.figures import Measurements
from benchmarks.comparison.membership import crash, join, leave, populate, under_load
from benchmarks.comparison.site import Site

SAMPLES = 10
GUARD_SAMPLES = 3
CROWD_TIMEOUT = 120.0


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
    # If most members have failed recently, gossip-lb assumes that it is cut off, and keeps their servers.
    rounds = min(SAMPLES, cluster.size // 2)
    yield from under_load(site, [leave, join, crash, join] * rounds)


def crowd(cluster: Cluster, directory: Path) -> Measurements:
    """Start many agents. They share one web server, so that only the agents' starts take time."""
    site = Site(cluster, directory)
    site.start_web_server("0.0.0.0")
    began = cluster.start(STARTS_PER_SECOND)
    yield "crowd", site.written_at(CROWD_TIMEOUT) - began


def guard(cluster: Cluster, directory: Path) -> Measurements:
    """Take a few samples of the figures that the baseline guards."""
    site = Site(cluster, directory)
    populate(site)
    yield from costs.rest(cluster, seconds=6)
    yield from under_load(site, [leave, join] * GUARD_SAMPLES)
    yield from busy(cluster, seconds=3)


SCENARIOS = {scenario.__name__: scenario for scenario in (alone, broadcasts, haproxy, crowd, guard)}
