"""Verifies suspicions, so that a member that has clearly crashed is declared dead sooner.

SWIM gives every suspect the same time to refute, because a missing ack can have any cause (section 4.2). This
module tells a crashed member apart from a slow one:

1. When a new suspicion arrives, a few randomly chosen members probe the suspect themselves. This also helps a
   live suspect to refute sooner, because the ping carries the suspect message.
2. A probe finds the suspect *absent* if its host refuses the TCP connection, or if the connection attempt
   gets no response while relays do respond.
3. An absent suspect is probed again `restart_grace` after the first probe, in case it was only restarting.
4. If the suspect is still absent and enough other members have confirmed the suspicion, the suspect is
   declared dead without waiting for the suspicion timeout.

A suspect whose host accepts the TCP connection may only be slow, even if no ack follows. It gets the full
suspicion timeout that Lifeguard specifies.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from gossip.swim.timers import Timer

if TYPE_CHECKING:
    from random import Random

    from gossip.swim.awareness import LocalHealth
    from gossip.swim.config import SwimConfig
    from gossip.swim.detector import FailureDetector
    from gossip.swim.member_table import MemberTable
    from gossip.swim.probe import Probe
    from gossip.swim.state import View
    from gossip.swim.suspicion import Suspicion
    from gossip.swim.timers import Deadlines


TOLERATED_LAG = 0.25
"""The maximum timer lag, in seconds, at which this node still takes part in verification.

With more lag, this node does not volunteer to probe suspects, and does not take a missing response as proof
of absence. Some lag must be tolerated: a broadcast wakes all agents on a machine at once, so most of them run
a few hundredths of a second late.

There are two exceptions. A higher lag is acceptable if it was known when the probe started, because the
probe's timeouts already allow for it. A refused connection counts regardless of the lag.
"""


class LookAgain(Timer, frozen=True, gc=False):
    """Fires when the absent suspect `name` should be probed again."""

    name: str


class Verification(Struct, eq=False):
    """Decides which suspects this node probes, and which of them can be declared dead early."""

    _config: SwimConfig
    _table: MemberTable
    _view: View
    _health: LocalHealth
    _detector: FailureDetector
    _deadlines: Deadlines
    _rng: Random

    def suspect_received(self, name: str, now: float, *, is_new: bool) -> None:
        """Handle another member's suspect message about `name`.

        If the suspicion `is_new`, probe the suspect with a probability such that, on average, `verifiers`
        members do so regardless of the cluster size. A node with poor local health does not take part.
        """
        suspicion = self._view.suspicions.get(name)
        if suspicion is None:
            return
        if is_new and self._volunteers(now):
            self._detector.check(self._table.by_name[name], now)
        self._declare_dead_if_verified(name, suspicion, now)

    def probe_finished(self, probe: Probe, now: float) -> None:
        """Update the suspicion of the probe's target, if any, with the result of a finished probe."""
        name = probe.target.name
        suspicion = self._view.suspicions.get(name)
        if suspicion is None or not self._config.verifiers:
            return
        is_lagging = self._health.lag(now) > max(TOLERATED_LAG, probe.lag) and not probe.is_refused
        if not probe.is_target_absent or is_lagging:
            suspicion.is_verified, suspicion.absent_since = False, None
            return
        if suspicion.absent_since is None:
            suspicion.absent_since = probe.started
            self._deadlines.set(LookAgain(name), max(now, probe.started + self._config.restart_grace))
        elif probe.started >= suspicion.absent_since + self._config.restart_grace:
            suspicion.is_verified = True
        suspicion.is_refused = probe.is_refused
        self._declare_dead_if_verified(name, suspicion, now)

    def probe_again(self, name: str, now: float) -> None:
        """Probe an absent suspect again, and repeat every probe interval while it is unverified."""
        suspicion = self._view.suspicions.get(name)
        if suspicion is not None and suspicion.absent_since is not None and not suspicion.is_verified:
            self._detector.check(self._table.by_name[name], now, by_all_paths=True)
            self._deadlines.set(LookAgain(name), now + self._config.probe_interval)

    def _volunteers(self, now: float) -> bool:
        is_healthy = not self._health.score and self._health.lag(now) <= TOLERATED_LAG
        others = len(self._table) - 2  # excludes the suspect and this node
        return is_healthy and self._rng.random() * others < self._config.verifiers

    def _declare_dead_if_verified(self, name: str, suspicion: Suspicion, now: float) -> None:
        """Declare a verified suspect dead if enough members have reported it.

        If the suspect's host refuses TCP connections, the accuser and one confirmation are enough. If the
        host does not respond at all, as many confirmations are needed as for Lifeguard's minimum timeout.
        """
        if not suspicion.is_verified:
            return
        needed = min(1, suspicion.k) if suspicion.is_refused else suspicion.k
        if len(suspicion.confirmers) >= needed:
            suspicion.deadline = now  # so that the evidence shows how long the suspect really had to refute
            self._view.suspicion_expired(name, now)
