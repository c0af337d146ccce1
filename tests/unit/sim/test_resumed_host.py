"""A host that was suspended does not bring back the members that departed meanwhile."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberJoined
from gossip.serf.members import MemberStatus
from gossip.sim.host import PauseMode
from gossip.swim.config import SwimConfig
from tests.unit.sim.harness import Watcher, advance, agree, block, cluster_of, statuses, until

LAN = SerfConfig(swim=SwimConfig.lan())


def refute_a_suspicion(cluster, host):
    """Raise the incarnation of `host` without a change of its tags."""
    before = host.node.swim.table.me.incarnation
    cluster.stall(host, PauseMode.ALL)
    until(cluster, lambda: host.name in cluster.hosts["n0"].node.suspects(), within=20)
    cluster.resume(host)
    advance(cluster, 10)
    assert host.node.swim.table.me.incarnation > before


def miss_a_departure(how, seed):
    """Return a cluster in which `n1` is suspended, and SWIM has forgotten the departed `n2` elsewhere."""
    cluster = cluster_of(5, LAN, seed=seed)
    if seed % 2:
        refute_a_suspicion(cluster, cluster.hosts["n2"])
    block(cluster, ["n1"], cluster.hosts, both_ways=True)
    cluster.stall(cluster.hosts["n1"], PauseMode.ALL)
    (cluster.leave if how == "leave" else cluster.crash)(cluster.hosts["n2"])
    advance(cluster, 30)
    if how in ("force-leave", "prune"):
        prune = how == "prune"
        cluster.command(
            cluster.hosts["n0"], lambda node, now: node.force_leave("n2", prune=prune, now=now), how
        )
    advance(cluster, 40)
    return cluster


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("how", ["leave", "crash", "force-leave", "prune"])
def test_member_stays_departed_and_the_resumed_host_learns_it(how, seed):
    cluster, watcher = miss_a_departure(how, seed), Watcher()
    cluster.observers.append(watcher)
    cluster.network.lift_all()
    cluster.resume(cluster.hosts["n1"])
    advance(cluster, 18)  # an unconfirmed suspicion would last 24 s
    joined = {effect.member.name for _, effect in watcher.told_effects if isinstance(effect, MemberJoined)}
    assert joined == {"n1"}
    assert statuses(cluster, "n1")["n2"] is (MemberStatus.FAILED if how == "crash" else MemberStatus.LEFT)


@pytest.mark.parametrize("seed", range(3))
def test_agent_that_joins_through_the_resumed_host_learns_of_the_leave(seed):
    cluster = miss_a_departure("leave", seed)
    cluster.network.lift_all()
    cluster.resume(cluster.hosts["n1"])
    new = cluster.add("new")
    cluster.boot(new)
    cluster.join(new, ["n1"])
    until(cluster, lambda: statuses(cluster, "new").get("n2") is MemberStatus.LEFT, within=10)


@pytest.mark.parametrize("returns_by", ["restart", "move"])
@pytest.mark.parametrize(("clock", "within"), [(0, 0.02), (-1000, 0.4)])
def test_forgotten_member_returns_at_once_whatever_its_clock_says(returns_by, clock, within):
    cluster = cluster_of(5, LAN)
    host = cluster.hosts["n2"]
    cluster.leave(host)
    advance(cluster, 60)
    host.wall_offset = clock
    getattr(cluster, returns_by)(host)
    until(cluster, lambda: agree(cluster, MemberStatus.ALIVE, "n2"), within, step=0.01)
