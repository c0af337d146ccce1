"""Tests that the shortcut in `Cluster.make_converged` has the result of a push/pull on every node."""

import gc

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.sim.cluster import Cluster
from gossip.swim.config import SwimConfig
from gossip.wire.messages import MAX_NAME_BYTES


def merge_everywhere(cluster, hosts):
    rows = tuple(host.node.local_state(join=False).nodes[0] for host in hosts)
    for host in hosts:
        state = replace(host.node.local_state(join=False), nodes=rows)
        host.node.merge_remote_state(state, initiated=True, now=cluster.now)
        host.node.swim.queue.take(budget=1 << 30, limit=1)
        cluster.driver.flush(host)


def digest(converge, *, age=0.0, max_members=100, second_name="b"):
    cluster = Cluster(1, SerfConfig(swim=replace(SwimConfig.lan(), max_members=max_members)))
    hosts = [cluster.add(name) for name in ("a", second_name, "c", "d", "e")]
    for host in hosts:
        cluster.boot(host)
    cluster.run(age)
    converge(cluster, hosts)
    cluster.crash(hosts[-1])
    cluster.run(age + 10)
    return cluster.trace.digest()


@pytest.mark.parametrize(
    "case", [{}, {"age": 5.0}, {"max_members": 4}, {"second_name": "b" * (MAX_NAME_BYTES + 1)}]
)
def test_the_run_is_the_same_as_after_a_merge_on_every_node(case):
    was_enabled = gc.isenabled()
    assert digest(Cluster.make_converged, **case) == digest(merge_everywhere, **case)
    assert gc.isenabled() == was_enabled
