"""Starts a push/pull with an unknown peer that pings this node by name.

If an agent crashes and restarts before the cluster notices, the other members still list it as alive, so none
of them tries to reconnect to it. The restarted agent knows no members. In memberlist, unless the agent has a
join address, it stays alone until a periodic push/pull happens to reach it.

The other members do keep probing the agent, however. This module uses those pings to find the cluster again.
"""

from collections.abc import Callable

from msgspec import Struct

from gossip.swim.effects import Effect, OpenPushPull
from gossip.swim.member_table import MemberTable
from gossip.swim.timers import Deadlines, Timer
from gossip.wire.address import Address


class StrangerDue(Timer, frozen=True, gc=False):
    """Fires when the unknown peer should be contacted, and again when the cooldown ends."""


UNKNOWN_PEER_TIMER = StrangerDue()

CONTACT_DELAY = 1.0
"""Seconds to wait before an unknown peer is contacted.

If the peer is simply a new member, its alive message usually arrives within this time.
"""
COOLDOWN = 10.0
"""The minimum number of seconds between push/pulls with unknown peers.

The limit is needed because anyone can send a ping with any reply address.
"""


class Strangers(Struct, eq=False):
    """Schedules a push/pull with one unknown peer at a time."""

    _table: MemberTable
    _emit: Callable[[Effect], None]
    _deadlines: Deadlines
    _asked: Address | None = None  # the peer to contact; None during the cooldown

    def ping_received(self, sender: Address, now: float) -> None:
        """Handle a ping from `sender`. Schedule a push/pull if the sender is unknown and no timer is set."""
        if UNKNOWN_PEER_TIMER not in self._deadlines and self._is_unknown(sender):
            self._asked = sender
            self._deadlines.set(UNKNOWN_PEER_TIMER, now + CONTACT_DELAY)

    def handle_timeout(self, now: float) -> None:
        """Start the push/pull and the cooldown, unless the peer has become a known member meanwhile."""
        peer, self._asked = self._asked, None
        if peer is not None and self._is_unknown(peer):
            # A node without peers treats this as a join, because the cluster's Lamport clocks may be far
            # ahead, and the cluster may list this node's previous run as dead.
            self._emit(OpenPushPull(peer, str(peer), join=not self._table.has_others_alive()))
            self._deadlines.set(UNKNOWN_PEER_TIMER, now + COOLDOWN)

    def _is_unknown(self, address: Address) -> bool:
        return address not in self._table.name_at and address != self._table.me.address
