"""Tests of single protocol mechanisms, in clusters where no other mechanism can compensate for them.

Random scenarios miss most bugs in these mechanisms. Push/pull eventually repairs what gossip fails to
deliver, and a wrongly suspected member refutes the suspicion.
"""

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberSuspected
from gossip.serf.members import MemberStatus
from gossip.sim.invariants.checkers import all_checkers
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig
from gossip.wire.codec import encode
from gossip.wire.messages import Dead, Suspect
from tests.unit.sim.harness import block, cluster_of

NEVER = 1e6
GOSSIP_ALONE = SerfConfig(swim=SwimConfig(push_pull_interval=NEVER, probe_interval=NEVER))
"""Disables probes and push/pull, so that only gossip spreads information."""


class Suspected(Observer):
    """Records the names of suspected members."""

    def __init__(self):
        self.names = []

    def told(self, host, effects, now):
        self.names += [e.member.name for e in effects if isinstance(e, MemberSuspected)]


def checked_cluster(n, config):
    return cluster_of(n, config, watched_by=all_checkers)


def inject(cluster, name, message):
    """Inject a packet containing `message` into the node `name`."""
    host = cluster.hosts[name]
    host.node.receive_packet((encode(message),), host.address, host.local_time(cluster.now))
    cluster.driver.flush(host)


def rows(cluster, about):
    """Return the entry for the member `about` in every other node's SWIM table."""
    return [h.node.swim.table.by_name[about] for h in cluster.up() if h.name != about]


def test_indirect_pings_keep_two_partitioned_nodes_alive():
    cluster = checked_cluster(6, SerfConfig())
    watcher = Suspected()
    cluster.observers.append(watcher)
    block(cluster, ["n0"], ["n1"], both_ways=True)
    cluster.run(120.0)
    assert cluster.hosts["n0"].node.swim.detector.failed_probes == 0
    assert watcher.names == []


def test_gossip_alone_spreads_a_refutation_to_all_nodes():
    cluster = checked_cluster(20, GOSSIP_ALONE)
    inject(cluster, "n0", Suspect(1, "n1", "n2"))
    cluster.run(5.0)
    assert {row.incarnation for row in rows(cluster, "n1")} == {2}
    assert not any(host.node.is_suspect("n1") for host in cluster.up())


def test_gossip_alone_spreads_a_failure_to_all_nodes():
    cluster = checked_cluster(20, GOSSIP_ALONE)
    cluster.crash(cluster.hosts["n1"])
    inject(cluster, "n0", Dead(1, "n1", "n2"))
    cluster.run(5.0)
    assert {host.node.member("n1").status for host in cluster.up()} == {MemberStatus.FAILED}


def test_gossip_alone_spreads_every_counted_confirmation_to_all_nodes():
    cluster = checked_cluster(20, GOSSIP_ALONE)
    cluster.crash(cluster.hosts["n1"])
    for reporter in ("n2", "n3", "n4"):
        inject(cluster, "n0", Suspect(1, "n1", reporter))
        cluster.run(cluster.now + 5.0)
    suspicions = [host.node.swim.view.suspicions["n1"] for host in cluster.up()]
    assert {(s.reporter, *s.confirmers) for s in suspicions} == {("n2", "n3", "n4")}


def test_new_tags_after_a_restart_are_accepted_with_the_next_incarnation():
    cluster = checked_cluster(5, SerfConfig())
    host = cluster.hosts["n1"]
    host.tags = {"new": "life"}
    cluster.restart(host, rejoin=False)
    # The restarted node meets other nodes and announces itself before it learns its previous incarnation.
    for other in ("n0", "n2"):
        inject(cluster, "n1", cluster.hosts[other].node.swim.table.me.alive)
    cluster.run(cluster.now + 2.0)
    assert {row.incarnation for row in rows(cluster, "n1")} == {1}
    assert all(other.node.member("n1").tags == {} for other in cluster.up() if other is not host)
    cluster.run(cluster.now + 90.0)
    assert {row.incarnation for row in rows(cluster, "n1")} == {2}
    assert all(other.node.member("n1").tags == {"new": "life"} for other in cluster.up())
