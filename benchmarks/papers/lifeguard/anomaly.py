"""The anomaly from section 5.2 of the Lifeguard paper: an agent temporarily blocks on network I/O.

The agent blocks just before it sends a message and just after it receives one. There are two models of this:

- `Anomaly` uses the simulator's pause. Packets and streams are blocked, but all timers keep running.
- `BlockedLoops` imitates the paper's agent, which consists of loops that stop when a send blocks. Its probe
  loop does not fail one probe after another, and its gossip loop does not use up its retransmissions. Timers
  that would send a message are therefore postponed until the anomaly ends. A probe may still begin, and then
  blocks in its ping. Suspicion timeouts keep running, because they send nothing themselves.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from gossip.sim.host import PauseMode
from gossip.swim.detector import PROBE_DEADLINE, PROBE_TIMEOUT, PingLate, VerdictDue
from gossip.swim.gossip_timer import GOSSIP
from gossip.swim.node import PUSH_PULL

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host

DIRECT, END = PROBE_TIMEOUT, PROBE_DEADLINE
LOOPS = (GOSSIP, PUSH_PULL)
POLL_INTERVAL = 0.1
"""Seconds between checks of the blocked agents. This is shorter than the first step of a new probe."""


class Anomaly:
    """Blocks the I/O of several agents at the same time."""

    def __init__(self, cluster: Cluster, hosts: Sequence[Host]) -> None:
        self._cluster = cluster
        self._hosts = hosts

    def block(self, seconds: float) -> None:
        """Block the agents, advance the simulation by `seconds`, and then unblock them."""
        for host in self._hosts:
            self._cluster.stall(host, PauseMode.IO)
        self._run_blocked(self._cluster.now + seconds)
        for host in self._hosts:
            self._cluster.resume(host)

    def _run_blocked(self, until: float) -> None:
        self._cluster.run(until)


class BlockedLoops(Anomaly):
    """An anomaly that also postpones the timers that an agent with blocking loops could not run."""

    def _run_blocked(self, until: float) -> None:
        pinging = {host.name: host.node.swim.deadlines.when(DIRECT) for host in self._hosts if host.node}
        while self._cluster.now < until:
            for host in self._hosts:
                self._postpone_timers(host, until, is_blocked_in_ping=pinging[host.name] == inf)
            self._cluster.run(min(until, self._cluster.now + POLL_INTERVAL))

    def _postpone_timers(self, host: Host, until: float, *, is_blocked_in_ping: bool) -> None:
        assert host.node is not None
        deadlines = host.node.swim.deadlines
        if deadlines.when(DIRECT) < until:
            # The probe loop continues once its ping, or its first indirect ping request, has been sent. After
            # a blocked ping it waits the usual time for an ack, but not beyond the planned end of the probe
            # cycle.
            end = max(until, deadlines.when(END))
            wait = host.node.config.swim.probe_timeout if is_blocked_in_ping else 0.0
            deadlines.set(DIRECT, min(until + wait, end))
            deadlines.set(END, end)
        elif deadlines.when(END) < until:
            deadlines.set(END, until)
        for check in host.node.swim.detector.checks:  # each check would run in its own loop
            if deadlines.when(VerdictDue(check)) < until:
                deadlines.set(VerdictDue(check), until)
            if deadlines.when(PingLate(check)) < until:
                deadlines.set(PingLate(check), until)
        for loop in LOOPS:
            if deadlines.when(loop) <= until:
                deadlines.set(loop, until)  # set this last, so that the gossip can include the probe's result
        self._cluster.driver.arm(host)
