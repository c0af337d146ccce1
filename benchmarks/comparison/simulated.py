"""Measures in the simulator how long a broadcast takes to reach all members, and how often it misses one.

    python -m benchmarks.comparison.simulated --members 64 --loss 0.05 --broadcasts 1000

The nodes run the agent's protocol code with the LAN profile, but without push/pull. A datagram takes 0.2 to
1 ms, and the agents' own work takes no time. The cluster starts converged. Each broadcast is a tag change by
a random member, and starts after the previous broadcast has left all queues.
"""

from __future__ import annotations

import argparse
from math import inf
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from benchmarks.comparison.figures import COUNT, MILLISECONDS
from benchmarks.papers.table import markdown
from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberUpdated
from gossip.sim.cluster import Cluster
from gossip.sim.network import Conditions
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.host import Host

LAN = replace(SwimConfig.lan(), push_pull_interval=1e6)
RULES = {
    "fast gossip": LAN,
    "ticks only": replace(LAN, fast_gossip_rate=0),
    "memberlist's ticks": replace(LAN, fast_gossip_rate=0, memberlist_gossip=True),
}
WARM_UP = 1.0
"""Seconds before the first broadcast. A node that has just started does not use fast gossip."""
PROBE_DATAGRAMS = 2.0
"""Datagrams per member and second in an idle cluster: a ping and an ack."""


class Outcome(NamedTuple):
    """What happened to one broadcast."""

    seconds: float  # until the last member had it; infinite if it missed a member
    datagrams: float  # per member, in addition to those of probes


class Listener(Observer):
    """Records when each node receives a tag change."""

    def __init__(self) -> None:
        self.heard: dict[str, float] = {}

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record the time at which `host` sees updated tags."""
        if any(isinstance(effect, MemberUpdated) for effect in effects):
            self.heard[host.name] = now


def broadcasts(swim: SwimConfig, members: int, loss: float, count: int, seed: int = 0) -> Iterator[Outcome]:
    """Yield the outcomes of `count` broadcasts, in a cluster that loses the fraction `loss` of datagrams."""
    cluster = Cluster(seed, SerfConfig(swim=swim), conditions=Conditions(loss=loss, only="udp"))
    listener = Listener()
    cluster.observers.append(listener)
    hosts = [cluster.add(f"n{number}") for number in range(members)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    cluster.run(WARM_UP)
    for number in range(count):
        cluster.run(cluster.now + cluster.rng.random() * swim.gossip_interval)
        listener.heard.clear()
        began, sent = cluster.now, cluster.driver.packets
        _change_tags(cluster, cluster.rng.choice(hosts), str(number))
        while any(host.node is not None and len(host.node.swim.queue) for host in hosts):
            cluster.run(cluster.now + swim.gossip_interval)
        last = max(listener.heard.get(host.name, inf) for host in hosts)
        datagrams = (cluster.driver.packets - sent) / members - PROBE_DATAGRAMS * (cluster.now - began)
        yield Outcome(last - began, datagrams)


def _change_tags(cluster: Cluster, host: Host, value: str) -> None:
    cluster.command(host, lambda node, now: node.set_tags({"value": value}, now), "changes its tags")


def _row(rule: str, outcomes: Sequence[Outcome]) -> tuple[object, ...]:
    times = sorted(each.seconds for each in outcomes if each.seconds < inf) or [inf]
    missed = sum(each.seconds == inf for each in outcomes)
    quantiles = (median(times), times[int(0.99 * (len(times) - 1))], times[-1])
    datagrams = COUNT.text(median(each.datagrams for each in outcomes))
    return (rule, f"{missed} of {len(outcomes)}", *map(MILLISECONDS.text, quantiles), datagrams)


def main() -> None:
    """Print a row for each of `RULES`."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.comparison.simulated")
    parser.add_argument("--members", type=int, default=64, help="[64]")
    parser.add_argument("--loss", type=float, default=0.05, help="the fraction of lost datagrams [0.05]")
    parser.add_argument("--broadcasts", type=int, default=200, help="per rule [200]")
    options = parser.parse_args()
    if options.members < 2 or options.broadcasts < 1 or not 0 <= options.loss < 1:
        parser.error("expected at least 2 members, at least 1 broadcast, and a loss from 0 to below 1")
    head = ("", "missed a member", "last member, median ms", "99 %", "worst", "datagrams per member")
    rows = (
        _row(rule, list(broadcasts(swim, options.members, options.loss, options.broadcasts)))
        for rule, swim in RULES.items()
    )
    print(markdown(head, rows))


if __name__ == "__main__":
    main()
