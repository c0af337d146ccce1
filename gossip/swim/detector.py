"""The failure detector: probes members and suspects those that do not respond.

A probe has up to three steps (SWIM section 3, Lifeguard sections 4.1 and 4.3):

1. Send a ping to the target over UDP. If the target is already a suspect, the suspect message goes into the
   same packet, so that the target can refute it immediately (Lifeguard's buddy system).
2. If the ack is late (`PingLate`), ask a few other members, the *relays*, to ping the target. Also ping the
   target over TCP.
3. If no ack has arrived by any path at the deadline (`VerdictDue`), suspect the target.

The *periodic probe* visits the members one at a time. After a successful probe, the next probe starts one
probe interval after the previous start. A failed probe takes `probe_interval * (1 + local health score)`, and
the next probe starts immediately.

A *check* is an additional probe of one member, requested because there is reason to believe that the member
has failed. Checks run concurrently with the periodic probe.

The detector also acts as a relay for the indirect pings of other members.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from msgspec import Struct, field

from gossip.swim.effects import Effect, OpenStreamPing, PingFromElsewhere
from gossip.swim.member import NACK_SINCE_PROTOCOL, STREAM_PING_SINCE_PROTOCOL, Member
from gossip.swim.probe import Probe
from gossip.swim.relay import Relay, Relays
from gossip.swim.round_trips import RoundTrips
from gossip.swim.timers import Timer
from gossip.wire.address import Address, unpack_address
from gossip.wire.codec import encode
from gossip.wire.messages import Ack, IndirectPing, MemberState, Nack, Ping, Suspect

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from gossip.swim.awareness import LocalHealth
    from gossip.swim.config import SwimConfig
    from gossip.swim.delegate import Delegate
    from gossip.swim.member_table import MemberTable
    from gossip.swim.piggyback import Piggyback
    from gossip.swim.pings import Pings
    from gossip.swim.state import View
    from gossip.swim.timers import Deadlines


class ProbeDue(Timer, frozen=True, gc=False):
    """Fires when the next periodic probe should start."""


PROBE = ProbeDue()


class PingLate(Timer, frozen=True, gc=False):
    """Fires when the direct ping of a probe has not been acked in time."""

    check: int = 0  # the sequence number of a check, or 0 for the periodic probe


PROBE_TIMEOUT = PingLate()


class VerdictDue(Timer, frozen=True, gc=False):
    """Fires at the deadline of a probe, when its result is evaluated."""

    check: int = 0  # the sequence number of a check, or 0 for the periodic probe


PROBE_DEADLINE = VerdictDue()


class RelayLate(Timer, frozen=True, gc=False):
    """Fires when the ping `seq`, sent on behalf of another member, has not been acked in time."""

    seq: int


MAX_CHECKS = 16
"""The maximum number of checks per probe interval.

Each check can cost three indirect pings and a TCP connection.
"""


class FailureDetector(Struct, eq=False):
    """Probes members, suspects those that do not respond, and relays pings for other members."""

    _config: SwimConfig
    _table: MemberTable
    _view: View
    _health: LocalHealth
    _pings: Pings
    _piggyback: Piggyback
    _delegate: Delegate
    _emit: Callable[[Effect], None]
    _deadlines: Deadlines
    _rng: Random
    relays: Relays
    _probe: Probe | None = None  # the periodic probe in progress
    # Checks by sequence number. An acked check stays here until its deadline.
    checks: dict[int, Probe] = {}
    _round_trips: RoundTrips = field(default_factory=RoundTrips)
    probes: int = 0
    failed_probes: int = 0
    stream_only_probes: int = 0  # acked only over TCP, which means that UDP is not getting through

    def start(self, now: float) -> None:
        """Begin probing, at a random offset so that a cluster's probes are not synchronized."""
        self._deadlines.set(PROBE, now + self._rng.random() * self._config.probe_interval)

    # --- timers -----------------------------------------------------------------------------------------

    def probe_next(self, now: float) -> None:
        """Start the next periodic probe, or wait one interval if there is no member to probe."""
        target = self._next_target(now)
        if target is None:
            self._deadlines.set(PROBE, now + self._config.probe_interval)
            return
        self._probe = self._begin(target, self._pings.new_seq(), now)

    def check(self, target: Member, now: float, *, by_all_paths: bool = False) -> bool:
        """Probe `target` now, in addition to the periodic probe.

        Return True if a check of `target` was started or is already in progress. With `by_all_paths`, the
        indirect pings and the TCP ping are sent immediately instead of after the direct ping times out.

        A check keeps its slot until its deadline, even if it is acked immediately. A peer therefore cannot
        trigger more than `MAX_CHECKS` checks per probe interval, or two checks of the same member.
        """
        if any(check.target is target for check in self.checks.values()):
            return True
        if target is self._table.me or target.is_gone or len(self.checks) >= MAX_CHECKS:
            return False
        seq = self._pings.new_seq()
        self.checks[seq] = self._begin(target, seq, now, check=seq)
        if by_all_paths:
            self._deadlines.set(PingLate(seq), now)
        return True

    def find_probe(self, seq: int) -> Probe | None:
        """Return the periodic probe or the check with sequence number `seq`, or None."""
        probe = self._probe
        return probe if probe is not None and probe.seq == seq else self.checks.get(seq)

    def ping_timed_out(self, check: int) -> None:
        """Handle a late direct ping: ask relays to ping the target, and ping the target over TCP."""
        probe = self.checks[check] if check else self._probe
        assert probe is not None  # ending a probe cancels this timer
        target = probe.target
        relays = self._table.choose(self._config.indirect_checks, lambda m: self._may_relay(m, target))
        for relay in relays:
            can_nack = self._health.is_enabled and relay.protocol_max >= NACK_SINCE_PROTOCOL
            probe.add_relay(relay, can_nack=can_nack)
            self._piggyback.send(relay.address, self._pings.indirect(probe.seq, target, nack=can_nack))
        if target.protocol_max >= STREAM_PING_SINCE_PROTOCOL:
            probe.record_stream_ping()
            ping = self._pings.direct(probe.seq, target.name)
            self._emit(OpenStreamPing(target.address, target.name, probe.seq, ping, probe.deadline))

    def finish_probe(self, now: float, check: int) -> Probe:
        """Finish a probe at its deadline and return it. Suspect the target if no ack has arrived."""
        probe = self.checks.pop(check) if check else self._probe
        assert probe is not None  # ending a probe cancels this timer
        if check:
            self._deadlines.cancel(PingLate(check))
            self._record_result(probe)
        else:
            self._end(probe, next_at=max(now, probe.started + self._config.probe_interval))
        if probe.succeeded:
            self.stream_only_probes += not probe.is_acked
            return probe
        self.failed_probes += 1
        target = probe.target
        # During the probe, the name may have moved to another address or to a new `Member`. The new holder of
        # the name was not probed, so it must not be suspected.
        if self._table.by_name.get(target.name) is target and target.address == probe.address:
            self._view.accuse(target.name, probe.incarnation, now, probe.record())
        return probe

    def relay_timed_out(self, seq: int) -> None:
        """Handle a late relayed ping: send a nack if the requester asked for one."""
        relay = self.relays.pop(seq)
        assert relay is not None  # an ack cancels this timer
        if relay.wants_nack:
            self._reply(relay.requester, encode(Nack(relay.seq)))

    # --- messages ---------------------------------------------------------------------------------------

    def receive_ping(self, ping: Ping, source: Address) -> Address | None:
        """Ack a ping that is addressed to this node.

        Only acks to known members carry the delegate's payload and piggybacked broadcasts. Return the
        sender's address, or None if the ping was addressed to another member.
        """
        if ping.node and ping.node != self._table.me.name:
            return None
        to = _reply_address(ping, source)
        payload = self._delegate.ack_payload() if to in self._table.name_at else None
        self._reply(to, encode(Ack(ping.seq, payload)))
        sender = self._table.by_name.get(ping.source_node)
        if sender is not None and sender is not self._table.me and sender.address.host != source.host:
            self._emit(PingFromElsewhere(sender.name, source))
        return to

    def receive_indirect_ping(self, request: IndirectPing, source: Address, now: float) -> None:
        """Act as a relay: ping the target, and remember to whom its ack must be forwarded."""
        if self.relays.is_full:
            return
        target = unpack_address(request.target, request.port or self._table.me.alive.port)
        seq = self._pings.new_seq()
        self.relays.add(seq, Relay(_reply_address(request, source), request.seq, request.nack))
        self._reply(target, self._pings.direct(seq, request.node))
        self._deadlines.set(RelayLate(seq), now + self._config.probe_timeout)

    def receive_ack(self, ack: Ack, now: float) -> Probe | None:
        """Handle an ack for one of this node's probes or for a relayed ping. Ignore unexpected acks.

        If this is the first ack for one of this node's probes, return that probe. Such an ack proves that
        packets get through in both directions.
        """
        relay = self.relays.pop(ack.seq)
        if relay is not None:
            self._deadlines.cancel(RelayLate(ack.seq))
            self._reply(relay.requester, encode(Ack(relay.seq)))
            return None
        probe = self.find_probe(ack.seq)
        if probe is None or probe.is_acked:
            return None
        probe.receive_ack()
        self._round_trips.add(now - probe.started)
        if probe is self._probe:
            interval = self._config.probe_interval + self._health.lag_allowance(now)
            self._end(probe, next_at=max(now, probe.started + interval))
        else:
            self._deadlines.cancel(PingLate(ack.seq))
        return probe

    def receive_nack(self, nack: Nack, source: Address, now: float) -> None:
        """Handle a nack, which means that the relay is reachable but has had no ack from the target."""
        if (probe := self.find_probe(nack.seq)) is not None:
            probe.receive_nack(source)
            if probe.all_relays_nacked and probe.is_target_absent:
                self._advance_deadline(probe, max(now, probe.started + self._ack_timeout(now)))

    def receive_stream_ack(self, seq: int) -> None:
        """Record that the target of probe `seq` acked the TCP ping."""
        if (probe := self.find_probe(seq)) is not None:
            probe.receive_stream_ack()

    def receive_stream_accepted(self, seq: int) -> None:
        """Record that the target's host accepted the TCP connection of probe `seq`."""
        if (probe := self.find_probe(seq)) is not None:
            probe.receive_stream_accepted()

    def receive_stream_failure(self, seq: int, reason: str, now: float, *, refused: bool) -> None:
        """Record that the TCP connection of probe `seq` could not be opened, or broke."""
        if (probe := self.find_probe(seq)) is not None:
            probe.receive_stream_failure(reason, refused=refused)
            if refused:
                # Wait one more ack timeout, because a relay may still reach the target.
                self._advance_deadline(probe, now + self._ack_timeout(now))

    # --- helpers ----------------------------------------------------------------------------------------

    def _reply(self, to: Address, message: bytes) -> None:
        """Send `message` in response to a request, with piggybacked broadcasts only for known members.

        A ping can name any reply address. Piggybacking to unknown addresses would waste the transmissions of
        broadcasts. It would also let an attacker amplify a 20-byte ping into a 1,400-byte reply.
        """
        if to in self._table.name_at:
            self._piggyback.send(to, message)
        else:
            self._piggyback.send_alone(to, message)

    def _next_target(self, now: float) -> Member | None:
        target = self._table.next_target()
        if target is None:
            self._view.forget(self._table.start_round(now - self._config.gossip_to_the_dead))
            target = self._table.next_target()
        return target

    def _begin(self, target: Member, seq: int, now: float, check: int = 0) -> Probe:
        lag_allowance = self._health.lag_allowance(now)
        deadline = now + self._health.scale(self._config.probe_interval) + 2 * lag_allowance
        probe = Probe(target, seq, now, deadline, self._health.score, self._health.lag(now))
        self.probes += 1
        self._send_ping(probe, target)
        self._deadlines.set(PingLate(check), now + self._ack_timeout(now))
        self._deadlines.set(VerdictDue(check), deadline)
        return probe

    def _ack_timeout(self, now: float) -> float:
        """Return how many seconds to wait for the ack to a ping."""
        longest = self._config.probe_timeout
        usual = self._round_trips.timeout(longest) if self._config.verifiers else longest
        return usual + self._health.lag_allowance(now)

    def _advance_deadline(self, probe: Probe, at: float) -> None:
        """Move the deadline of `probe` forward to `at`.

        A node with poor local health keeps the full deadline, because the fault may be its own.
        """
        verdict = PROBE_DEADLINE if probe is self._probe else VerdictDue(probe.seq)
        if self._config.verifiers and not self._health.score and at < self._deadlines.when(verdict) < inf:
            self._deadlines.set(verdict, at)
            probe.deadline = at

    def _record_result(self, probe: Probe) -> None:
        probe.target.is_heard |= probe.succeeded
        self._health.apply(probe.health_delta)

    def _end(self, probe: Probe, next_at: float) -> None:
        self._probe = None
        self._record_result(probe)
        self._deadlines.cancel(PROBE_TIMEOUT)
        self._deadlines.cancel(PROBE_DEADLINE)
        self._deadlines.set(PROBE, next_at)

    def _send_ping(self, probe: Probe, target: Member) -> None:
        ping = self._pings.direct(probe.seq, target.name)
        if target.state is MemberState.ALIVE or not self._config.tell_suspects:
            self._piggyback.send(target.address, ping)
            return
        # Buddy system: send the suspect message with the ping, so that the suspect can refute it at once.
        accusation = Suspect(target.incarnation, target.name, self._table.me.name)
        self._piggyback.send_to_member(target, (ping, encode(accusation)))

    def _may_relay(self, member: Member, target: Member) -> bool:
        return member is not self._table.me and member is not target and member.state is MemberState.ALIVE


def _reply_address(message: Ping | IndirectPing, source: Address) -> Address:
    """Return the reply address that the request names, or the packet's source if it names none."""
    if message.source_addr and message.source_port:
        return unpack_address(message.source_addr, message.source_port)
    return source
