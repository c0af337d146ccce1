"""A member returns soon after an outage, and a burst of changes makes no member fail."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberFailed
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.cpu import Machine
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import Watcher, advance, agree, all_agree, block, cluster_of, until

LAN = SerfConfig(swim=SwimConfig.lan())


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("outage", [5, 8, 20, 120])
def test_member_is_listed_as_alive_within_two_seconds_of_the_repair(outage, seed):
    cluster = cluster_of(8, LAN, seed=seed)
    advance(cluster, 5)
    block(cluster, ["n7"], cluster.hosts, both_ways=True)
    advance(cluster, outage)
    cluster.network.lift_all()
    until(cluster, lambda: agree(cluster, MemberStatus.ALIVE, "n7"), within=2.0)
    until(cluster, lambda: all_agree(cluster, dict.fromkeys(cluster.hosts, MemberStatus.ALIVE)), within=4.0)


@pytest.mark.soak
@pytest.mark.parametrize("cores", [0, 2, 8], ids="{} shared cores".format)
def test_no_member_fails_if_256_members_change_their_tags_at_once(cores):
    cluster, watcher = Cluster(1, LAN), Watcher()
    cluster.share(Machine(cores))
    hosts = [cluster.add(f"n{number}") for number in range(256)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    advance(cluster, 3)
    cluster.observers.append(watcher)
    for host in hosts:
        cluster.command(host, lambda node, now: node.set_tags({"release": "2"}, now), "changes its tags")
    advance(cluster, 60)
    assert not [effect for _, effect in watcher.told_effects if isinstance(effect, MemberFailed)]
    assert all(member.tags == {"release": "2"} for host in hosts for member in host.node.members())
