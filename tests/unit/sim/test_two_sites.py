"""Unrelated clusters that reuse each other's addresses stay apart. Groups of one site still merge."""

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.sim.cluster import Cluster
from gossip.sim.errors import InvariantViolationError
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import advance, breaks, until
from tests.unit.sim.two_sites import SEPARATION, Separation, TwoSites

LAN = SerfConfig(swim=SwimConfig.lan())
WITHOUT_NAME_CHECKS = SerfConfig(swim=replace(LAN.swim, check_names=False))
SOAK_SEEDS = [
    pytest.param(range(first, first + 100), marks=pytest.mark.soak) for first in range(0, 1000, 100)
]


def start(cluster, name, *seeds, address=None):
    host = cluster.add(name, address=address)
    cluster.set_seeds(host, seeds)
    cluster.boot(host)
    cluster.rejoin(host)
    return host


def shop():
    """Return a cluster of three members, and the member that has no role in it."""
    cluster = Cluster(1, LAN)
    cluster.observers.append(Separation())
    start(cluster, "shop-lb")
    start(cluster, "shop-1", "shop-lb")
    last = start(cluster, "shop-2", "shop-lb")
    advance(cluster, 10)
    return cluster, last


@pytest.mark.parametrize("seeds", [range(4), *SOAK_SEEDS], ids=lambda seeds: f"{seeds[0]}..{seeds[-1]}")
def test_sites_never_merge(seeds):
    handovers = 0
    for seed in seeds:
        sites = TwoSites(seed, LAN)
        try:
            sites.run()
        except InvariantViolationError as error:
            pytest.fail(f"seed {seed}: {error}")
        handovers += sites.handovers
    assert handovers >= len(seeds)


def test_sites_merge_without_name_checks():
    with breaks(SEPARATION):
        for seed in range(20):
            TwoSites(seed, WITHOUT_NAME_CHECKS).run()


def test_address_that_is_reused_at_once_does_not_merge_a_quiet_site():
    cluster, last = shop()
    cluster.crash(last)
    staging = start(cluster, "blog-1", address=last.address)
    cluster.command(cluster.hosts["shop-lb"], lambda node, _: node.push_pull_now([last.name]), "syncs")
    advance(cluster, 120)
    assert staging.node.count_alive() == 1


@pytest.mark.parametrize("downtime", [0, 60])
def test_replacement_with_an_old_address_and_a_new_name_joins_through_its_seed(downtime):
    cluster, last = shop()
    cluster.crash(last)
    advance(cluster, downtime)
    start(cluster, "shop-3", "shop-lb", address=last.address)
    until(cluster, lambda: all(host.node.member("shop-3") for host in cluster.up()), within=5)


def test_groups_that_start_apart_merge_when_their_common_seed_starts():
    cluster = Cluster(1, LAN)
    for group in ("east", "west"):
        start(cluster, f"{group}-1", "lb")
        start(cluster, f"{group}-2", "lb", f"{group}-1")
    advance(cluster, 120)
    assert {host.node.count_alive() for host in cluster.up()} == {2}
    start(cluster, "lb")
    until(cluster, lambda: all(host.node.count_alive() == 5 for host in cluster.up()), within=30)


def test_one_off_seed_that_leaves_is_found_again_under_its_name():
    cluster = Cluster(1, LAN)
    seed, web = start(cluster, "lb"), start(cluster, "web")
    cluster.join(web, ["lb"])
    advance(cluster, 5)
    cluster.leave(seed)
    advance(cluster, 120)
    moved = cluster.move(seed)
    until(cluster, lambda: moved.node.count_alive() == 2, within=30)
