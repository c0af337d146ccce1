"""The other members reconnect to a restarted seed that has no seed of its own to join."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import advance, agree, until

RECONNECT_LIMIT = 9.0
"""Seconds allowed for reconnecting: the longest delay between two attempts, plus one attempt."""


def cluster_with(seeds, n, number, profile):
    """Return a cluster of `n` members. The first `seeds` members are seeds, and have no seeds themselves."""
    cluster = Cluster(number, SerfConfig(swim=getattr(SwimConfig, profile)()))
    hosts = [cluster.add(f"n{index}") for index in range(n)]
    for host in hosts:
        cluster.set_seeds(host, [seed.name for seed in hosts[:seeds] if host not in hosts[:seeds]])
        cluster.boot(host)
    cluster.make_converged(hosts)
    for host in hosts:
        host.node.remember_seeds(host.seeds)
    advance(cluster, 2.0)
    return cluster


def stop(cluster, host, how):
    """Crash the agent on `host`, or make it leave and wait until it has stopped."""
    if how == "leaves":
        cluster.leave(host)
        until(cluster, lambda: host.node is None, within=20.0, step=0.05)
    else:
        cluster.crash(host)


def all_alive(cluster, names):
    """Return whether all running nodes list all members in `names` as alive."""
    return all(agree(cluster, MemberStatus.ALIVE, name) for name in names)


@pytest.mark.parametrize("profile", ["local", "lan"])
@pytest.mark.parametrize("down", [0.0, 1.0, 20.0])
@pytest.mark.parametrize("how", ["leaves", "crashes"])
def test_members_reconnect_to_a_restarted_seed(how, down, profile):
    for number in range(6):
        cluster = cluster_with(1, 3, number, profile)
        stop(cluster, cluster.hosts["n0"], how)
        advance(cluster, down)
        cluster.restart(cluster.hosts["n0"])
        until(cluster, lambda: all_alive(cluster, cluster.hosts), within=RECONNECT_LIMIT)  # noqa: B023


@pytest.mark.parametrize("how", ["leaves", "crashes"])
def test_members_reconnect_to_a_seed_at_a_new_address(how):
    for number in range(6):
        cluster = cluster_with(1, 3, number, "local")
        stop(cluster, cluster.hosts["n0"], how)
        cluster.move(cluster.hosts["n0"])
        until(cluster, lambda: all_alive(cluster, cluster.hosts), within=RECONNECT_LIMIT)  # noqa: B023


@pytest.mark.parametrize("how", ["leaves", "crashes"])
def test_members_reconnect_to_a_seed_with_a_new_name(how):
    for number in range(6):
        cluster = cluster_with(1, 3, number, "local")
        seed = cluster.hosts["n0"]
        stop(cluster, seed, how)
        cluster.boot(cluster.add("another", address=seed.address))
        until(cluster, lambda: all_alive(cluster, ["another", "n1", "n2"]), within=RECONNECT_LIMIT)  # noqa: B023


@pytest.mark.parametrize("down", [0.0, 5.0])
@pytest.mark.parametrize("how", ["leaves", "crashes"])
def test_members_reconnect_after_all_seeds_restart_at_once(how, down):
    for number in range(6):
        cluster = cluster_with(3, 5, number, "local")
        seeds = [cluster.hosts[name] for name in ("n0", "n1", "n2")]
        for seed in seeds:
            cluster.leave(seed) if how == "leaves" else cluster.crash(seed)
        until(cluster, lambda: not any(seed.node for seed in seeds), within=20.0, step=0.05)  # noqa: B023
        advance(cluster, down)
        for seed in seeds:
            cluster.restart(seed)
        until(cluster, lambda: all_alive(cluster, cluster.hosts), within=RECONNECT_LIMIT)  # noqa: B023
