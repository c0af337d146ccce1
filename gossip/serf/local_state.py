"""Builds the Serf state that this node sends in a push/pull (docs/protocol 5.4; Serf `delegate.go`)."""

from msgspec import Struct

from gossip.serf.events import UserEvents
from gossip.serf.members import MemberStatus
from gossip.serf.queries import Queries
from gossip.serf.roster import Roster
from gossip.serf.saved_state import SavedState
from gossip.wire.messages import NodeState, PushPull
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import SerfPushPull

STATUS_BYTES = 32
"""Approximate encoded size of one member's status time entry."""


class OwnState(Struct, frozen=True, gc=False):
    """An immutable snapshot of a node's full push/pull state.

    The snapshot is not encoded yet, because encoding is slow when there are many members and events. `size`
    is the approximate encoded size of the Serf state in bytes.
    """

    join: bool
    nodes: tuple[NodeState, ...]
    serf: SerfPushPull
    size: int

    def push_pull(self) -> PushPull:
        """Encode the snapshot as a push/pull request or reply. This is safe to call from any thread."""
        return PushPull(self.join, self.nodes, encode_serf(self.serf))


class LocalState(Struct, eq=False):
    """Builds snapshots of one node's roster, user events and Lamport clocks."""

    _roster: Roster
    _events: UserEvents
    _queries: Queries

    @property
    def last_times(self) -> tuple[int, int, int]:
        """The last Lamport times used for intents, user events and queries, in that order."""
        return self._roster.clock.time - 1, self._events.clock.time - 1, self._queries.clock.time - 1

    def saved(self) -> SavedState:
        """Return the state to persist across a restart."""
        member_time, event_time, query_time = self.last_times
        return SavedState(
            member_time=member_time,
            event_time=event_time,
            query_time=query_time,
            peers=self._roster.peers(),
            failed=self._roster.missing_peers(),
        )

    def encoded(self) -> bytes:
        """Return this node's Serf state, encoded for a push/pull."""
        return encode_serf(self.current())

    def own(self, nodes: tuple[NodeState, ...], *, join: bool) -> OwnState:
        """Return a snapshot of this node's Serf state together with SWIM's member list, `nodes`."""
        serf = self.current()
        size = self._events.recent.size_bytes + STATUS_BYTES * len(serf.status_ltimes)
        return OwnState(join, nodes, serf, size)

    def current(self) -> SerfPushPull:
        """Return this node's Serf state.

        A member that is still leaving is listed in `left_members`, because receivers would mistake its status
        time alone for a join. Its time is sent as one less than the time of its leave intent, because
        receivers (both Serf and this implementation) add one.
        """
        roster = self._roster
        times = {name: member.status_ltime for name, member in roster.members.items()}
        leaving = roster.leave_times()
        times |= {name: max(0, ltime - 1) for name, ltime in leaving.items()}
        return SerfPushPull(
            ltime=roster.clock.time,
            status_ltimes=times,
            left_members=(*(m.name for m in roster.with_status(MemberStatus.LEFT)), *leaving),
            event_ltime=self._events.clock.time,
            events=self._events.history(),
            query_ltime=self._queries.clock.time,
        )
