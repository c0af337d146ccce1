"""Merges the state that a peer sent in a push/pull (docs/protocol 5.4; Serf `delegate.go`).

A push/pull is a full state exchange between two members. It repairs whatever gossip has missed. The state is
merged in this order:

1. SWIM's member list.
2. The three Lamport clocks (intents, user events and queries).
3. The members that have left or are leaving, then the status times of the other members. A member's status
   time is the Lamport time of the latest join or leave intent about that member.
4. Recent user events.

State that arrives by push/pull is not rebroadcast.

An entry whose Lamport time is too far ahead is skipped, and the rest of the state is still merged. Honest
peers pass on the times they have received, so rejecting the whole push/pull would let one malicious member
cut this node off from all of them.
"""

from collections.abc import Callable, Iterable

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.serf.chunked_merge import PushPullChunk
from gossip.serf.effects import Effect, PushPullReceived
from gossip.serf.events import UserEvents
from gossip.serf.intents import Intents
from gossip.serf.lamport import LamportClock
from gossip.serf.old_events import OldEvents
from gossip.serf.queries import Queries
from gossip.serf.rejoin import Rejoin
from gossip.serf.roster import Roster
from gossip.swim.node import SwimNode
from gossip.wire.messages import MemberState, NodeState, PushPull
from gossip.wire.serf_codec import decode_serf
from gossip.wire.serf_messages import LeaveIntent, PastEvents, SerfPushPull, UserEvent


def read_state(user_state: bytes) -> SerfPushPull | None:
    """Decode the Serf state of a push/pull, so that errors are found before anything is merged.

    Returns None if the peer sent no Serf state.

    Raises:
        RemoteProtocolError: the state is malformed, or is a different type of Serf message.
    """
    if not user_state:
        return None
    state = decode_serf(user_state)
    if not isinstance(state, SerfPushPull):
        raise RemoteProtocolError(f"push/pull carries a {type(state).__name__} as Serf's state")
    return state


def leaving_members(state: SerfPushPull, rows: Iterable[NodeState]) -> frozenset[str]:
    """Return the members that are still leaving: listed as left by Serf, but not dead in SWIM's `rows`."""
    if not state.left_members:
        return frozenset()
    return frozenset(state.left_members) & {row.name for row in rows if row.state < MemberState.DEAD}


class AntiEntropy(Struct, eq=False):
    """Merges push/pull state into one node's roster, user events and Lamport clocks."""

    _swim: SwimNode  # also counts rejected entries
    _roster: Roster
    _intents: Intents
    _events: UserEvents
    _queries: Queries
    _rejoin: Rejoin
    _emit: Callable[[Effect], None]
    _me: str  # this node's name
    old_events: OldEvents | None = None  # None if old events are skipped only in a join

    def merge(self, remote: PushPull, *, initiated: bool, replay: bool, peer: str, now: float) -> None:
        """Merge a push/pull; see `SerfNode.merge_remote_state`."""
        state = remote.serf if isinstance(remote, PushPullChunk) else read_state(remote.user_state)
        joining = initiated and remote.join
        self._swim.merge_remote_state(remote, now, joining=joining, peer=peer)
        if initiated:
            self._swim.last_heard = now
            self._rejoin.heard(remote.nodes, now)
            if self._swim.catch_up is not None:
                self._swim.catch_up.receive_rows(remote.nodes)
        ignore_old = joining and not replay
        if self.old_events is not None and self._roster.has_had_company:
            ignore_old |= self.old_events.precede(
                remote.nodes, state, has_seen_event=len(self._events.recent) > 0
            )
        left: tuple[str, ...] = ()
        if state is not None:
            leaving = leaving_members(state, remote.nodes)
            self._merge_state(state, leaving, joining=joining, ignore_old=ignore_old, now=now)
            left = tuple(name for name in state.left_members if name not in leaving)
        self._emit(PushPullReceived(remote.nodes, left, initiated))

    # --- helpers --------------------------------------------------------------------------------------------

    def _merge_state(
        self,
        state: SerfPushPull,
        leaving: frozenset[str],
        *,
        joining: bool,
        ignore_old: bool,
        now: float,
    ) -> None:
        """Merge the Serf state of a push/pull.

        Args:
            state: The peer's Serf state.
            leaving: The members that the peer considers to be leaving.
            joining: Whether this node is joining the peer's cluster, whose clocks may be far ahead.
            ignore_old: Whether to skip user events that were sent before this push/pull.
            now: Monotonic time in seconds.
        """
        latest = self._merge_clock("join and leave", self._roster.clock, state.ltime, joining=joining)
        latest_event = self._merge_clock("event", self._events.clock, state.event_ltime, joining=joining)
        self._merge_clock("query", self._queries.clock, state.query_ltime, joining=joining)
        self._merge_statuses(state, leaving, latest, now)
        if ignore_old and state.event_ltime <= self._events.clock.time:
            self._events.recent.minimum = max(self._events.recent.minimum, state.event_ltime)
        self._merge_events(state.events, latest_event)

    def _merge_events(self, history: Iterable[PastEvents], latest: int) -> None:
        skipped = 0
        for past in history:
            if past.ltime > latest:
                skipped += 1
                continue
            try:
                for event in past.events:
                    self._events.deliver(UserEvent(past.ltime, event.name, event.payload))
            except RemoteProtocolError as error:  # the buffer is full, and holds no older event to evict
                self._swim.reject("push/pull", error)
        self._report_skipped(skipped, "events", latest)

    def _merge_clock(self, kind: str, clock: LamportClock, time: int, *, joining: bool) -> int:
        """Advance `clock` to the peer's `time` if that is in range; return the highest time to accept.

        The returned limit applies to the entries of the peer's state. It is based on the clock's value before
        this push/pull. Otherwise the peer's clock and an entry could each advance our clock by the maximum
        step, and other members would reject our next messages as too far ahead.
        """
        latest = clock.latest_in_push_pull
        try:
            if time and joining:
                clock.join(time - 1)
            elif time:
                clock.witness_push_pull(time - 1)
        except RemoteProtocolError as error:
            self._swim.reject("push/pull", RemoteProtocolError(f"{kind} clock: {error}"))
        return max(latest, clock.time - 1)

    def _merge_statuses(self, state: SerfPushPull, leaving: frozenset[str], limit: int, now: float) -> None:
        left = frozenset(state.left_members)
        clock, skipped = self._roster.clock, 0
        for name in state.left_members:
            if name not in self._roster.members:
                self._roster.lost.forget(name)  # the member left while this node was down
            ltime = state.status_ltimes.get(name, 0)
            if ltime >= limit:
                skipped += 1
            elif name in leaving or name == self._me:
                self._intents.receive_leave(LeaveIntent(ltime + 1, name), now)
            else:
                clock.witness(ltime)
                self._roster.apply_leave_report(name, ltime, now)
        members, latest = self._roster.members, 0
        for name, ltime in state.status_ltimes.items():
            if ltime > limit or name in left:
                skipped += name not in left
                continue
            latest = max(latest, ltime)
            member = members.get(name)
            if member is not None and ltime <= member.status_ltime:
                continue  # most entries are already known
            clock.witness(latest)
            if name == self._me:
                # This time may belong to a leave intent about this node that only the peer has seen. Refute
                # it, or the peer will keep listing this node as leaving.
                self._intents.receive_leave(LeaveIntent(ltime, name), now)
            else:
                self._roster.status_time(name, ltime, now)
        clock.witness(latest)
        self._report_skipped(skipped, "members", limit)

    def _report_skipped(self, count: int, what: str, latest: int) -> None:
        if count:
            error = RemoteProtocolError(f"lamport times of {count} {what}: expected at most {latest}")
            self._swim.reject("push/pull", error)
