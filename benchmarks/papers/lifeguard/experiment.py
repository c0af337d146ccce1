"""One run of an experiment from section 5 of the Lifeguard paper.

Some of the 128 members suffer anomalies, all at the same time. There are two experiments:

- *Threshold* measures detection latency. There is one anomaly. The run ends when all members see each other
  as healthy again, or after two minutes.
- *Interval* counts false positives and message load. Anomalies alternate with pauses of normal operation. The
  run ends with the first anomaly that finishes after two minutes.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Literal

import msgspec

from benchmarks.papers.lifeguard.anomaly import Anomaly, BlockedLoops
from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberFailed
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.network import Latency
from gossip.sim.observer import Observer
from gossip.sim.trace import Trace
from gossip.swim.config import VERIFIERS, SwimConfig

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.host import Host

MEMBERS = 128
WARM_UP = 5.0
"""Seconds before the first anomaly. The paper waits 15 s, but its members first have to join."""
LASTS = 120.0
LOOPBACK = Latency(low=0.00005, spread=0.00005)
"""Loopback latency, because the paper's agents all run on one machine."""
CONFIRMATIONS = 3
"""The paper's K, which is the same for every alpha. Our default, like memberlist's, is alpha - 2."""
MESSAGE_COST = 0.0001
"""Seconds needed to handle a message: Serf's CPU time for a ping and its ack (`make bench`).

Without this cost, an agent that is unblocked for one millisecond would process its whole backlog and be up to
date again.
"""
POLL_INTERVAL = 0.5
"""Seconds between checks of whether the threshold experiment is over."""


class Parts(msgspec.Struct, frozen=True):
    """Which components of Lifeguard are enabled."""

    local_health: bool = False
    suspicion: bool = False
    buddies: bool = False


CONFIGURATIONS = {
    "SWIM": Parts(),
    "LHA-Probe": Parts(local_health=True),
    "LHA-Suspicion": Parts(suspicion=True),
    "Buddy System": Parts(buddies=True),
    "Lifeguard": Parts(local_health=True, suspicion=True, buddies=True),
}


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters that fully determine one run."""

    experiment: Literal["threshold", "interval"]
    configuration: str
    anomalous: int  # the paper's C: number of members with anomalies
    anomaly: float  # the paper's D: duration of an anomaly in seconds
    pause: float = 0.0  # the paper's I: seconds between anomalies
    alpha: int = 5
    beta: int = 6  # only used if LHA-Suspicion is enabled
    seed: int = 0
    cost: float = MESSAGE_COST
    free_timers: bool = False  # use `Anomaly` instead of `BlockedLoops`
    verified: bool = True  # add our `verification` to Lifeguard; the paper has no such step

    @property
    def config(self) -> SwimConfig:
        """The protocol parameters: memberlist's LAN profile with the paper's timeouts."""
        parts = CONFIGURATIONS[self.configuration]
        return SwimConfig(
            suspicion_mult=self.alpha,
            suspicion_max_mult=self.beta if parts.suspicion else 1,
            confirmations=CONFIRMATIONS,
            awareness_max=SwimConfig().awareness_max if parts.local_health else 1,
            tell_suspects=parts.buddies,
            memberlist_gossip=True,
            verifiers=VERIFIERS if self.verified and self.configuration == "Lifeguard" else 0,
        )


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one run."""

    false_positives: int  # failures of healthy members, reported by any member
    at_healthy: int  # the false positives that healthy members reported (the paper's FP-)
    first: tuple[float, ...]  # seconds from the anomaly until the first healthy member reported the failure
    full: tuple[float, ...]  # seconds from the anomaly until all healthy members had reported the failure
    messages: int  # datagrams sent
    size: int  # bytes sent in datagrams, including headers
    seconds: float  # time from the first anomaly to the end of the run


class Failures(Observer):
    """Records each failure report as (time, reporter, failed member)."""

    def __init__(self) -> None:
        self.reports: list[tuple[float, str, str]] = []

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record the failures that `host` reports."""
        for effect in effects:
            if isinstance(effect, MemberFailed):
                self.reports.append((now, host.name, effect.member.name))


def perform(run: Run) -> Measurement:
    """Execute one run and return its result."""
    cluster = Cluster(
        run.seed,
        SerfConfig(swim=run.config, disable_coordinates=True),
        latency=LOOPBACK,
        trace=Trace(),
    )
    failures = Failures()
    cluster.observers.append(failures)
    hosts = [cluster.add(f"n{number}") for number in range(MEMBERS)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    for host in hosts:
        cluster.slow_down(host, run.cost)
    # Choose the same members in all configurations, so that runs can be compared pairwise.
    chosen = Random(f"{run.seed}/{run.anomalous}").sample(hosts, run.anomalous)
    anomaly = (Anomaly if run.free_timers else BlockedLoops)(cluster, chosen)
    cluster.run(WARM_UP)
    before = _sent(hosts)
    if run.experiment == "threshold":
        anomaly.block(run.anomaly)
        while cluster.now < WARM_UP + LASTS and not _is_healthy(cluster):
            cluster.run(cluster.now + POLL_INTERVAL)
    else:
        anomaly.block(run.anomaly)
        while cluster.now < WARM_UP + LASTS:
            cluster.run(cluster.now + run.pause)
            anomaly.block(run.anomaly)
    messages, size = (now - then for now, then in zip(_sent(hosts), before, strict=True))
    return _evaluated(failures, {host.name for host in chosen}, messages, size, cluster.now - WARM_UP)


def _sent(hosts: Sequence[Host]) -> tuple[int, int]:
    return sum(host.packets_sent for host in hosts), sum(host.bytes_sent for host in hosts)


def _is_healthy(cluster: Cluster) -> bool:
    nodes = [host.node for host in cluster.up() if host.node is not None]
    return not any(node.suspects() for node in nodes) and all(
        member.status is MemberStatus.ALIVE for node in nodes for member in node.members()
    )


def _evaluated(
    failures: Failures, anomalous: set[str], messages: int, size: int, seconds: float
) -> Measurement:
    wrong = [reporter for _, reporter, about in failures.reports if about not in anomalous]
    heard: dict[str, dict[str, float]] = {}
    for at, reporter, about in failures.reports:
        if about in anomalous and reporter not in anomalous:
            heard.setdefault(about, {}).setdefault(reporter, at - WARM_UP)
    healthy = MEMBERS - len(anomalous)
    return Measurement(
        false_positives=len(wrong),
        at_healthy=sum(reporter not in anomalous for reporter in wrong),
        first=tuple(min(times.values()) for times in heard.values()),
        full=tuple(max(times.values()) for times in heard.values() if len(times) == healthy),
        messages=messages,
        size=size,
        seconds=seconds,
    )
