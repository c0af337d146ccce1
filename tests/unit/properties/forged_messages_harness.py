"""Forms a simulated cluster, and sends it forged messages."""

from gossip.serf.config import SerfConfig
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.wire.address import Address
from gossip.wire.codec import encode
from tests.unit.sim.harness import advance, all_agree, cluster_of

UNKNOWN_PEER = Address("192.0.2.1", 4444)
NAMES = ("n0", "n1", "n2", "n3", "n4")
RECEIVER, VICTIM = NAMES[0], NAMES[-1]
WARM_UP = 5
"""Seconds between starting the cluster and sending the first forged message."""


def formed(seed: int) -> Cluster:
    cluster = cluster_of(len(NAMES), SerfConfig(), seed=seed)
    advance(cluster, WARM_UP)
    return cluster


def nodes(cluster):
    return [host.node for host in cluster.up()]


def forge(cluster: Cluster, *messages, to: str = RECEIVER) -> None:
    parts = [encode(message) for message in messages]
    cluster.command(
        cluster.hosts[to], lambda node, now: node.receive_packet(parts, UNKNOWN_PEER, now), "hears a stranger"
    )


def is_whole(cluster: Cluster) -> bool:
    return all_agree(cluster, dict.fromkeys(NAMES, MemberStatus.ALIVE))
