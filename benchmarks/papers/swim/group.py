"""Builds a simulated cluster that runs the original protocol of the SWIM paper.

In the paper, the protocol period is 2 s and there is one indirect probe. Updates are only piggybacked on
pings and acks. Each update is sent 3 ceil(ln(N+1)) times, and a suspicion lasts the same number of periods.
To match this, the cluster runs without gossip ticks, push/pull, TCP probes and all components of Lifeguard.
"""

from __future__ import annotations

from math import ceil, log
from typing import TYPE_CHECKING

from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.sim.cluster import Cluster
from gossip.sim.network import Conditions, NetworkFault
from gossip.swim.config import SwimConfig, retransmit_limit, suspicion_minimum
from gossip.swim.detector import PROBE

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from gossip.sim.host import Host

PERIOD = 2.0
"""The protocol period in seconds (T' in the paper)."""
PING_TIMEOUT = 0.5
LAMBDA = 3
NEVER = 1e9
SIZES = (6, 8, 13, 16, 20, 28, 35, 43, 52, 56)
"""The group sizes in the paper's figures, plus 8 and 16, which our own documentation refers to."""


def rounds(members: int) -> int:
    """Return the paper's 3 ceil(ln(N+1)): the transmissions per update, and the periods per suspicion."""
    return LAMBDA * ceil(log(members + 1))


def paper_config(members: int) -> SwimConfig:
    """Return the configuration that reproduces the paper's protocol in a group of `members`."""
    base = SwimConfig(
        probe_interval=PERIOD,
        probe_timeout=PING_TIMEOUT,
        indirect_checks=1,
        gossip_nodes=0,
        memberlist_gossip=True,
        gossip_interval=PERIOD,
        push_pull_interval=NEVER,
        suspicion_max_mult=1,
        awareness_max=1,
        tell_suspects=False,
    )
    # Our limits scale with the base-10 logarithm, so matching the paper needs fractional multipliers.
    return replace(
        base,
        retransmit_mult=rounds(members) / retransmit_limit(1, members),
        suspicion_mult=rounds(members) / suspicion_minimum(1, members, 1.0),
    )


def form_group(seed: int, members: int, *, in_step: bool = False) -> tuple[Cluster, list[Host]]:
    """Return a converged cluster and its hosts. With `in_step`, all members start probing at 1 s."""
    cluster = Cluster(seed, SerfConfig(swim=paper_config(members), disable_coordinates=True))
    hosts = [cluster.add(f"n{number}") for number in range(members)]
    block_streams(cluster, hosts)
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    if in_step:
        for host in hosts:
            assert host.node is not None
            host.node.swim.deadlines.set(PROBE, 1.0)
            cluster.driver.arm(host)
    return cluster, hosts


def block_streams(cluster: Cluster, hosts: Sequence[Host]) -> None:
    """Block all TCP traffic, because the paper's protocol does not use TCP."""
    names = [host.name for host in hosts]
    cluster.network.impose(NetworkFault(Conditions(loss=1.0, only="tcp"), names, names, both_ways=False))


def on_datagram_sent(cluster: Cluster, callback: Callable[[str], None]) -> None:
    """Call `callback` with the target of every datagram that is sent."""
    send = cluster.network.send

    def send_and_report(source: str, target: str, size: int, delivery: Callable[[], None]) -> None:
        callback(target)
        send(source, target, size, delivery)

    cluster.network.send = send_and_report  # type: ignore[method-assign]
