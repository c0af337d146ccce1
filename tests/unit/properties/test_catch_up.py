"""After any outage of half a second or more, a load balancer soon knows what has changed meanwhile."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.sim.executor import BLOCKED
from gossip.sim.network import NetworkFault
from gossip.swim.config import SwimConfig
from tests.unit.properties.strategies import fewer_examples
from tests.unit.sim.harness import advance, cluster_of, statuses, until

BALANCERS = ("n1", "n2")
SIZE = 10
GONE = MemberStatus.LEFT, MemberStatus.FAILED


def set_tags(cluster, name, **tags):
    cluster.command(cluster.hosts[name], lambda node, now: node.set_tags(tags, now), "changes its tags")


def join(cluster):
    cluster.boot(cluster.add("new"))
    cluster.join(cluster.hosts["new"], ["n0"])
    return lambda node: node.member("new") is not None


def change_tags(cluster):
    set_tags(cluster, "n5", release="2")
    return lambda node: node.member("n5").tags == {"release": "2"}


def leave(cluster):
    cluster.leave(cluster.hosts["n5"])
    return lambda node: node.member("n5").status is not MemberStatus.ALIVE


def crash(cluster):
    """No peer may have noticed the crash by the end of a short outage. Then nothing was missed."""
    cluster.crash(cluster.hosts["n5"])
    until(cluster, lambda: cluster.hosts["n0"].node.is_suspect("n5"), within=30)
    return lambda node: node.is_suspect("n5") or node.member("n5").status in GONE


def seconds_to_learn(seed, change, outage, cut_off, config=SwimConfig.lan()):  # noqa: B008 - immutable
    """Isolate each load balancer of `cut_off`. Return how long after the repair all of them know `change`."""
    cluster = cluster_of(SIZE, SerfConfig(swim=config), seed=seed)
    for name in BALANCERS:
        set_tags(cluster, name, role="lb")
    advance(cluster, 3 + cluster.rng.random())
    faults = [NetworkFault(BLOCKED, [name], [*cluster.hosts, "new"], both_ways=True) for name in cut_off]
    for fault in faults:
        cluster.network.impose(fault)
    is_known = change(cluster)
    advance(cluster, outage)
    for fault in faults:
        cluster.network.lift(fault)
    nodes = [cluster.hosts[name].node for name in cut_off]
    seconds = until(cluster, lambda: all(map(is_known, nodes)), within=100)
    assert all(statuses(cluster, "n0")[name] is not MemberStatus.LEFT for name in BALANCERS)
    return seconds


@fewer_examples
@given(
    seed=st.integers(0, 2**32),
    change=st.sampled_from([join, change_tags, leave, crash]),
    outage=st.floats(0.5, 12),
    cut_off=st.sampled_from([BALANCERS[:1], BALANCERS]),
)
@example(seed=1, change=change_tags, outage=2.5, cut_off=BALANCERS)
@example(seed=1, change=crash, outage=45, cut_off=BALANCERS[:1])
def test_load_balancer_knows_each_change_within_3_s_of_the_repair(seed, change, outage, cut_off):
    assert seconds_to_learn(seed, change, outage, cut_off) <= 3


@pytest.mark.parametrize("change", [join, change_tags])
def test_gossip_alone_misses_the_change(change):
    config = replace(SwimConfig.lan(), catch_up=False)
    assert max(seconds_to_learn(seed, change, 2.5, BALANCERS, config) for seed in range(3)) > 3
