"""Measures how many members gossip misses, and how long it takes, in a simulation without push/pull.

The nodes run the agent's protocol code on the simulator's LAN, including probes and piggybacking. The cluster
starts converged. Each broadcast is a tag change by a random member at a random time. It starts only after the
previous broadcast has left all queues. If a broadcast misses a member, the experiment delivers it directly
afterwards.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberUpdated
from gossip.sim.cluster import Cluster
from gossip.sim.network import Conditions
from gossip.sim.observer import Observer
from gossip.sim.trace import Trace
from gossip.swim.config import SwimConfig
from gossip.wire.codec import encode

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.host import Host

NEVER = 1e6
REST = 20.0
"""Seconds without broadcasts at the start of a run, used to measure the datagram rate of probes alone."""
POLL_INTERVAL = 0.2
SPREAD_TIMEOUT = 10.0
"""Seconds within which a broadcast must have left all queues. The slowest take about three."""

RULES = {"memberlist's rule": True, "ours": False}
LOSSES = (0.0, 0.01, 0.05)
BROADCASTS = {3: 4000, 5: 4000, 8: 10_000, 16: 6000, 32: 4000, 64: 4000, 128: 800, 512: 100}
"""Number of broadcasts per cluster size, for each rule and loss. Each takes one core a few minutes."""
BROADCASTS_PER_RUN = 500
"""Maximum number of broadcasts per run. Short runs let an interrupted measurement resume."""


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters that fully determine one run."""

    members: int
    loss: float  # fraction of datagrams that are lost
    rule: str
    broadcasts: int
    seed: int


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one run."""

    missed: int  # broadcasts that missed at least one member
    unaware: int  # missed members, summed over all broadcasts
    lasts: tuple[float, ...]  # seconds until the last member received each broadcast that missed none
    datagrams: float  # datagrams per member and broadcast, in addition to those of probes


def runs() -> Iterator[Run]:
    """Yield all runs. Both rules use the same seeds."""
    for members, broadcasts in BROADCASTS.items():
        for loss in LOSSES:
            for rule in RULES:
                for start in range(0, broadcasts, BROADCASTS_PER_RUN):
                    wanted = min(BROADCASTS_PER_RUN, broadcasts - start)
                    yield Run(members=members, loss=loss, rule=rule, broadcasts=wanted, seed=start)


class Listener(Observer):
    """Records when each node receives a tag change."""

    def __init__(self) -> None:
        self.heard: dict[str, float] = {}

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record the time at which `host` sees updated tags."""
        for effect in effects:
            if isinstance(effect, MemberUpdated):
                self.heard[host.name] = now


def perform(run: Run) -> Measurement:
    """Execute one run and return its result."""
    swim = SwimConfig(push_pull_interval=NEVER, memberlist_gossip=RULES[run.rule])
    conditions = Conditions(loss=run.loss, only="udp")
    cluster = Cluster(run.seed, SerfConfig(swim=swim), conditions=conditions, trace=Trace())
    listener = Listener()
    cluster.observers.append(listener)
    hosts = [cluster.add(f"n{number}") for number in range(run.members)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    cluster.run(1.0)
    before, began = _sent(hosts), cluster.now
    cluster.run(cluster.now + REST)
    at_rest = (_sent(hosts) - before) / (cluster.now - began)
    before, began = _sent(hosts), cluster.now
    lasts = []
    unaware = 0
    for number in range(run.broadcasts):
        cluster.run(cluster.now + cluster.rng.random() * swim.probe_interval)
        listener.heard.clear()
        origin, start = cluster.rng.choice(hosts), cluster.now
        _change_tags(cluster, origin, str(number))
        _run_until_queues_are_empty(cluster, hosts)
        missed = [host for host in hosts if host is not origin and host.name not in listener.heard]
        if missed:
            unaware += len(missed)
            _deliver_directly(cluster, origin, missed)
        else:
            lasts.append(max(listener.heard.values()) - start)
    extra = _sent(hosts) - before - at_rest * (cluster.now - began)
    return Measurement(
        missed=run.broadcasts - len(lasts),
        unaware=unaware,
        lasts=tuple(lasts),
        datagrams=extra / run.members / run.broadcasts,
    )


def _change_tags(cluster: Cluster, host: Host, value: str) -> None:
    cluster.command(host, lambda node, now: node.set_tags({"value": value}, now), "changes its tags")


def _run_until_queues_are_empty(cluster: Cluster, hosts: Sequence[Host]) -> None:
    deadline = cluster.now + SPREAD_TIMEOUT
    while any(host.node is not None and len(host.node.swim.queue) for host in hosts):
        assert cluster.now < deadline, "a broadcast is still queued after the timeout"
        cluster.run(cluster.now + POLL_INTERVAL)


def _deliver_directly(cluster: Cluster, origin: Host, missed: Sequence[Host]) -> None:
    """Deliver the broadcast directly to the members that it missed, without letting them forward it."""
    assert origin.node is not None
    message = encode(origin.node.swim.table.me.alive)
    for host in missed:
        assert host.node is not None
        host.node.receive_packet((message,), origin.address, host.local_time(cluster.now))
        while len(host.node.swim.queue):
            host.node.swim.queue.take(budget=1 << 30, limit=1)
        cluster.driver.flush(host)


def _sent(hosts: Sequence[Host]) -> int:
    return sum(host.packets_sent for host in hosts)
