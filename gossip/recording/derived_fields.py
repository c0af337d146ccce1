"""The fields of a node that only speed it up, because they follow from its other fields.

A recorded state omits them, so that a change of such a field does not affect the replay of a recording.
"""

from collections.abc import Iterable

from gossip.serf.node import SerfNode
from gossip.serf.roster import Roster
from gossip.swim.context import Runtime
from gossip.swim.dissemination import Backlog, BroadcastQueue
from gossip.swim.gossip_timer import GOSSIP
from gossip.swim.member import Member
from gossip.swim.node import SwimNode
from gossip.swim.piggyback import Piggyback
from gossip.swim.timers import Deadlines

_BACKLOGS = {Runtime: "backlog", BroadcastQueue: "_backlog", Piggyback: "_backlog", SwimNode: "_backlog"}
_DERIVED = {*_BACKLOGS.items(), (BroadcastQueue, "_first"), (Deadlines, "_next"), (Member, "address")}
_DERIVED |= {(Roster, "_notable"), (Roster, "_is_notable_sorted")}


def stored_fields(kind: type, names: Iterable[str]) -> tuple[str, ...]:
    """Return those field `names` of the class `kind` that a state contains."""
    return tuple(name for name in names if (kind, name) not in _DERIVED)


def derive_fields(node: SerfNode, objects: Iterable[object]) -> None:
    """Set the derived fields of a loaded `node`, which consists of `objects`."""
    node._roster._notable = dict(node._roster.members)  # more members only cost time
    node._roster._is_notable_sorted = True
    backlog = Backlog()
    backlog.has_timer = GOSSIP in node.swim.deadlines
    for queue in (node.swim.queue, *node._broadcasts.queues):
        queue._first = 0
        backlog.queued += len(queue)
        backlog.unsent += sum(map(len, queue.tiers[0].values())) if queue.has_unsent else 0
    for obj in objects:
        if type(obj) in _BACKLOGS:
            setattr(obj, _BACKLOGS[type(obj)], backlog)
        elif isinstance(obj, Deadlines):
            obj._next = None
        elif isinstance(obj, Member):
            obj.set_alive(obj.alive)
