"""Sends and receives join and leave intents (docs/protocol 5.3; Serf `serf.go`, `delegate.go`).

An intent is a gossiped message that says a member is joining or leaving on purpose. It lets peers tell a
graceful leave from a failure. Intents about the same member are ordered by Lamport time.

The roster decides how an intent changes a member's status. `Intents` decides when this node sends an intent,
and whether a received intent is refuted or rebroadcast. An outgoing intent is stamped with the roster's
Lamport clock, applied locally, and then broadcast.
"""

from msgspec import Struct

from gossip.serf.broadcasts import Broadcasts
from gossip.serf.roster import Roster
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import JoinIntent, LeaveIntent


class Intents(Struct, eq=False):
    """Sends and receives intents on behalf of the node called `name`."""

    _name: str
    _roster: Roster
    _broadcasts: Broadcasts
    has_announced_leave: bool = False  # once true, leave intents about this node are not refuted

    # --- sending --------------------------------------------------------------------------------------------

    def announce_join(self, now: float) -> None:
        """Broadcast a join intent, unless this node is leaving.

        A join that completes after the leave has begun must not cancel the leave.
        """
        if self.has_announced_leave:
            return
        intent = JoinIntent(self._roster.clock.increment(), self._name)
        self._roster.join_intent(intent, now)
        self._queue(intent)

    def announce_leave(self, token: int, now: float) -> None:
        """Apply and broadcast this node's leave intent.

        Pass 0 as `token` if no other member is alive. The intent is then only applied locally.
        """
        self.has_announced_leave = True
        intent = LeaveIntent(self._roster.clock.increment(), self._name)
        self._roster.leave_intent(intent, now)
        if token:
            self._queue(intent, token)

    def force_leave(self, name: str, token: int, *, prune: bool, now: float) -> None:
        """Apply and broadcast a leave intent on behalf of the failed member `name`.

        Pass 0 as `token` if no other member is alive. The intent is then only applied locally.
        """
        intent = LeaveIntent(self._roster.clock.increment(), name, prune)
        self._apply_leave(intent, now)
        if token:
            self._queue(intent, token)

    def repeat_leave(self, now: float) -> None:
        """Broadcast this node's leave intent again.

        A member that has since joined through a Go Serf agent would otherwise see this node as alive.
        """
        self._queue(self._roster.recheck_leave(self._name, now))

    def encode_leave_recheck(self, name: str, now: float) -> bytes:
        """Return the encoded leave intent to re-send to a member that is stuck in `leaving`.

        Receiving the intent gives the member a chance to refute it. The member may be unaware of the leave:
        the intent may come from a force-leave or from the member's previous run, or may have the same Lamport
        time as the member's join.
        """
        return encode_serf(self._roster.recheck_leave(name, now))

    # --- receiving ------------------------------------------------------------------------------------------

    def receive_join(self, intent: JoinIntent, now: float) -> bool:
        """Apply a join intent; return whether to rebroadcast it.

        Raises:
            RemoteProtocolError: the intent's Lamport time is out of range.
        """
        self._roster.clock.witness(intent.ltime)
        return self._roster.join_intent(intent, now)

    def receive_leave(self, intent: LeaveIntent, now: float) -> bool:
        """Apply a leave intent, or refute it if it is about this node; return whether to rebroadcast it.

        Raises:
            RemoteProtocolError: the intent's Lamport time is out of range.
        """
        clock = self._roster.clock
        is_highest = intent.ltime >= clock.latest
        clock.witness(intent.ltime)
        is_news = self._apply_leave(intent, now)
        if is_highest and self._must_refute(intent):
            # The leave has the highest time that peers accept, so the refutation (one tick later) is out of
            # range for members that missed the leave. A join at the time of the leave advances their clocks
            # far enough.
            self._queue(JoinIntent(intent.ltime, self._name))
        return is_news

    # --- helpers --------------------------------------------------------------------------------------------

    def _apply_leave(self, intent: LeaveIntent, now: float) -> bool:
        if self._must_refute(intent):
            # This node is not leaving, so refute the intent. Do so on a tie as well, because peers may have
            # received the leave intent before our join intent.
            if intent.ltime >= self._roster.members[self._name].status_ltime:
                self.announce_join(now)
            return False
        return self._roster.leave_intent(intent, now)

    def _must_refute(self, intent: LeaveIntent) -> bool:
        return intent.node == self._name and not self.has_announced_leave

    def _queue(self, intent: JoinIntent | LeaveIntent, token: int = 0) -> None:
        self._broadcasts.send(self._broadcasts.intents, encode_serf(intent), token)
