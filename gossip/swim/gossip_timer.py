"""The gossip timer: sends queued broadcasts to a few members at each tick (SWIM section 4.1).

Ticks fall on a fixed schedule, `phase + n * gossip_interval`, as they would with a free-running ticker. The
timer is armed only while there is something to send. The tick number `n` is stored, so that a rounding error
cannot make the same tick fire twice.
"""

from math import floor

from msgspec import Struct

from gossip.swim.awareness import LocalHealth
from gossip.swim.config import SwimConfig
from gossip.swim.member import Member
from gossip.swim.member_table import MemberTable
from gossip.swim.piggyback import Piggyback
from gossip.swim.timers import Deadlines, Timer


class GossipDue(Timer, frozen=True, gc=False):
    """Fires when queued broadcasts should be sent. It is armed only while broadcasts are queued."""


GOSSIP = GossipDue()


class GossipTicker(Struct, eq=False):
    """Arms the gossip timer, and sends the queued broadcasts when it fires."""

    _config: SwimConfig
    _table: MemberTable
    _piggyback: Piggyback
    _health: LocalHealth
    _deadlines: Deadlines
    _phase: float
    _tick: int = -1  # number of the last tick that was armed, counted from the phase

    def arm(self, now: float) -> bool:
        """Arm the timer for the next tick, or return False without targets. A lagging node skips ticks."""
        if not self._has_targets(now):
            return False
        interval = self._config.gossip_interval
        next_tick = floor((now + self._health.lag_allowance(now) - self._phase) / interval) + 1
        self._tick = max(next_tick, self._tick + 1)
        self._deadlines.set(GOSSIP, self._phase + self._tick * interval)
        return True

    def tick(self, now: float) -> None:
        """Send one packet of broadcasts to each of a few members. Each packet is filled separately."""
        is_random = self._config.memberlist_gossip
        choose = self._table.choose if is_random else self._table.next_gossip_targets
        for member in choose(self._config.gossip_nodes, lambda m: self._is_target(m, now)):
            if not self._gossip_to(member) or not self._piggyback.pending():
                return  # do not advance the ring, so that the next tick starts with the next member

    def _gossip_to(self, member: Member) -> bool:
        if member.is_gone and self._config.check_names:
            # An agent of another cluster may have the address by now, and would adopt our members.
            return self._piggyback.gossip_accusations_to(member)
        return self._piggyback.gossip_to(member)

    def _has_targets(self, now: float) -> bool:
        return any(self._is_target(member, now) for member in self._table.by_name.values())

    def _is_target(self, member: Member, now: float) -> bool:
        if member is self._table.me:
            return False
        # Keep gossiping to dead and left members for a while, so that they can refute if they are alive.
        return not member.is_gone or now - member.since <= self._config.gossip_to_the_dead
