"""Test helpers that build a simulated cluster, inject faults and inspect the nodes' views."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager

import pytest

from gossip.cli.simulator.report import format_trace
from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.codec import WireCodec
from gossip.sim.errors import InvariantViolationError
from gossip.sim.executor import BLOCKED
from gossip.sim.host import Host
from gossip.sim.network import Conditions, NetworkFault
from gossip.sim.observer import Observer
from gossip.swim.config import SwimConfig

NEVER_HEALED = 'nodes = 3\nduration = 20\nsettle = 1\n[[acts]]\ndo = "partition"\none = ["n2"]\n'
"""A scenario that fails, because the nodes get too little time to converge after a partition."""
LOCAL = SerfConfig(swim=SwimConfig.local())
PACKETS_BLOCKED = Conditions(loss=1.0, only="udp")
"""Conditions that drop all UDP packets and let TCP through."""


def cluster_of(
    n: int,
    config: SerfConfig = LOCAL,
    *,
    seed: int = 1,
    agreed: bool = True,
    watched_by: Callable[[Cluster], Iterable[Observer]] = lambda _: (),
    conditions: Conditions = Conditions(),  # noqa: B008 - immutable
    path: WireCodec | None = None,
) -> Cluster:
    """Start the nodes `n0`, `n1` and so on, with `n0` as their seed.

    With `agreed`, the cluster is already converged. Otherwise the nodes are about to join.
    """
    cluster = Cluster(seed, config, conditions=conditions, path=path)
    cluster.observers.extend(watched_by(cluster))
    hosts = [cluster.add(f"n{number}") for number in range(n)]
    for host in hosts:
        cluster.set_seeds(host, ["n0"])
        cluster.boot(host)
    if agreed:
        cluster.make_converged(hosts)
    else:
        for host in hosts[1:]:
            cluster.rejoin(host)
    return cluster


def advance(cluster: Cluster, seconds: float) -> None:
    """Advance the simulated time by `seconds`."""
    cluster.run(cluster.now + seconds)


def until(cluster: Cluster, condition: Callable[[], bool], within: float, step: float = 0.1) -> float:
    """Advance in steps of `step` seconds until `condition` holds, and return the elapsed seconds."""
    start = cluster.now
    while not condition():
        assert cluster.now - start < within, format_trace(cluster.trace.entries)
        advance(cluster, step)
    return cluster.now - start


def block(
    cluster: Cluster,
    sources: Iterable[str],
    targets: Iterable[str],
    *,
    both_ways: bool = False,
    conditions: Conditions = BLOCKED,
) -> None:
    """Drop all packets from `sources` to `targets`. TCP fails even if only one direction is blocked."""
    cluster.network.impose(NetworkFault(conditions, sources, targets, both_ways=both_ways))


def statuses(cluster: Cluster, name: str) -> dict[str, MemberStatus]:
    """Return the status of every member in the view of the node `name`."""
    node = cluster.hosts[name].node
    assert node is not None
    return {member.name: member.status for member in node.members()}


def agree(cluster: Cluster, status: MemberStatus, about: str) -> bool:
    """Return whether all running nodes list the member `about` with `status`."""
    return all(statuses(cluster, host.name).get(about) is status for host in cluster.up())


def all_agree(cluster: Cluster, expected: Mapping[str, MemberStatus]) -> bool:
    """Return whether the view of every running node equals `expected`."""
    return all(statuses(cluster, host.name) == expected for host in cluster.up())


class Watcher(Observer):
    """An observer that records every callback."""

    def __init__(self) -> None:
        self.told_effects: list[tuple[str, Effect]] = []
        self.lives: list[tuple[str, str]] = []
        self.ticks: list[float] = []
        self.notes: list[str] = []

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record each effect together with the name of its node."""
        self.told_effects += [(host.name, effect) for effect in effects]

    def started(self, host: Host, now: float) -> None:
        """Record that an agent started."""
        self.lives.append(("up", host.name))

    def stopped(self, host: Host, now: float) -> None:
        """Record that an agent stopped."""
        self.lives.append(("down", host.name))

    def ticked(self, now: float) -> None:
        """Record the time of the tick."""
        self.ticks.append(now)

    def happened(self, what: str, now: float) -> None:
        """Record the description of a command or fault."""
        self.notes.append(what)


def breaks(rule: str) -> AbstractContextManager[object]:
    """Expect an invariant violation whose message matches the pattern `rule`."""
    return pytest.raises(InvariantViolationError, match=rule)


def printed(script: str, *, hash_seed: int) -> str:
    """Run `script` in a new interpreter with PYTHONHASHSEED set to `hash_seed`, and return its output."""
    environ = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    command = [sys.executable, "-c", script]
    return subprocess.run(command, env=environ, capture_output=True, check=True, text=True).stdout
