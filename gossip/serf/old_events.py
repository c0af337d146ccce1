"""Decides which push/pulls carry user events from before this run of the node.

Without a snapshot, a node cannot know which of those events it has handled. Serf skips them only in a join
that the node starts. But the peers of a restarted seed contact that seed first.

The history of a push/pull is old in two cases:

1. It is the first push/pull with another member.
2. The node has delivered no event yet, and the peer still lists a previous run of the node. This covers seeds
   that restart together, and find each other before the cluster finds them.
"""

from collections.abc import Sequence

from msgspec import Struct

from gossip.wire.messages import Alive, NodeState
from gossip.wire.serf_messages import SerfPushPull


class OldEvents(Struct, eq=False):
    """Follows the push/pulls of a node that started with the alive message `first`."""

    _first: Alive
    _is_next_old: bool = True

    def precede(self, rows: Sequence[NodeState], state: SerfPushPull | None, *, has_seen_event: bool) -> bool:
        """Take a push/pull or one of its chunks, and return whether all events up to `state` are old."""
        if not has_seen_event and self._lists_previous_run(rows, state):
            self._is_next_old = True
        if state is None:
            return False  # a later chunk has the state
        is_old, self._is_next_old = self._is_next_old, False
        return is_old

    def _lists_previous_run(self, rows: Sequence[NodeState], state: SerfPushPull | None) -> bool:
        name = self._first.node
        if state is not None and name in state.left_members:
            return True
        return any(row.incarnation < self._first.incarnation for row in rows if row.name == name)
