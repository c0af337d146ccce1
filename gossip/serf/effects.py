"""The effects that Serf's layer emits in addition to SWIM's.

The node does no I/O. Instead it emits effects: notifications (member events, user events, queries) and
requests for its driver to carry out (such as contacting a seed).

A member event refers to the live `SerfMember` object, not to a copy. The driver must therefore read the event
before it passes the next input to the node.
"""

from msgspec import Struct

from gossip.serf.members import SerfMember
from gossip.serf.queries import IncomingQuery
from gossip.swim.effects import Effect as SwimEffect
from gossip.swim.evidence import Evidence
from gossip.wire.address import Address
from gossip.wire.messages import NodeState
from gossip.wire.serf_messages import UserEvent


class MemberJoined(Struct, frozen=True, gc=False):
    """A member is alive. Either it is new, or it has returned after failing or leaving."""

    member: SerfMember


class MemberUpdated(Struct, frozen=True, gc=False):
    """An alive member has announced new tags or a new address."""

    member: SerfMember


class MemberSuspected(Struct, frozen=True, gc=False):
    """The member `reporter` could not reach `member`. The member's status has not changed yet.

    `reporter` is empty if the suspicion arrived by push/pull, which does not say who raised it.
    """

    member: SerfMember
    reporter: str
    evidence: Evidence = Evidence()


class SuspicionConfirmed(Struct, frozen=True, gc=False):
    """Another member, named in `evidence`, has also failed to reach a suspected member."""

    member: SerfMember
    evidence: Evidence


class SuspicionRefuted(Struct, frozen=True, gc=False):
    """A suspected member has refuted the suspicion, so it is alive."""

    member: SerfMember
    evidence: Evidence = Evidence()


class MemberLeaving(Struct, frozen=True, gc=False):
    """The member has announced that it is leaving. It still responds to probes."""

    member: SerfMember


class MemberLeft(Struct, frozen=True, gc=False):
    """The member has left the cluster gracefully."""

    member: SerfMember


class MemberFailed(Struct, frozen=True, gc=False):
    """The member stopped responding without leaving. `evidence` says who reported this, and why."""

    member: SerfMember
    evidence: Evidence = Evidence()


class MemberReaped(Struct, frozen=True, gc=False):
    """The member was removed from the member table: it was pruned, or it failed or left too long ago."""

    member: SerfMember


class UserEventReceived(Struct, frozen=True, gc=False):
    """A user event has arrived. Each event is delivered only once."""

    event: UserEvent


class QueryReceived(Struct, frozen=True, gc=False):
    """A query for this member has arrived. Call `SerfNode.respond` before the query's deadline."""

    query: IncomingQuery


class QueryAcked(Struct, frozen=True, gc=False):
    """The member `origin` acknowledged a query of this node. `token` is the result of `SerfNode.query`."""

    token: int
    origin: str


class QueryAnswered(Struct, frozen=True, gc=False):
    """The member `origin` responded to a query of this node."""

    token: int
    origin: str
    payload: bytes


class QueryFinished(Struct, frozen=True, gc=False):
    """A query of this node has reached its deadline. No more acks or responses will be reported for it."""

    token: int


class PushPullReceived(Struct, frozen=True, gc=False):
    """A peer's full state was merged. `nodes` is its member list; `left` names the members that have left."""

    nodes: tuple[NodeState, ...]
    left: tuple[str, ...]
    initiated: bool


class ResolveSeeds(Struct, frozen=True, gc=False):
    """Asks the driver to resolve each seed, then call `SerfNode.seeds_resolved` with the same `attempt`."""

    attempt: int
    seeds: tuple[str, ...]


class ContactSeed(Struct, frozen=True, gc=False):
    """Asks the driver to do a join push/pull with the address `to`.

    The driver passes `replay` on when it merges the peer's state, and then calls `SerfNode.contact_ended`.
    """

    attempt: int
    to: Address
    replay: bool


class JoinEnded(Struct, frozen=True, gc=False):
    """A join command, or one attempt of a retry-join, has finished."""

    attempt: int
    contacted: int
    errors: tuple[str, ...]
    others: int
    """How many of the contacted seeds knew a member other than this node. (A node can be its own seed.)"""
    is_retry: bool = False
    retry_in: float = 0.0
    """Seconds until the next retry-join attempt, or 0 if there will be none."""
    gave_up: bool = False
    """Whether the retry-join has reached its maximum number of attempts."""


class QueueDeep(Struct, frozen=True, gc=False):
    """A broadcast queue has reached its warning depth, or has dropped broadcasts because it was full.

    `queue` is "intent", "query" or "event". `dropped` counts the broadcasts dropped since the last check.
    """

    queue: str
    depth: int
    dropped: int


class LeaveAnnounced(Struct, frozen=True, gc=False):
    """The leave intent has been broadcast, or the broadcast timed out. The driver may call `finish_leave`."""


class LeaveFinished(Struct, frozen=True, gc=False):
    """The graceful leave is complete. The driver may shut down."""


MemberEvent = (
    MemberJoined
    | MemberUpdated
    | MemberSuspected
    | SuspicionConfirmed
    | SuspicionRefuted
    | MemberLeaving
    | MemberLeft
    | MemberFailed
    | MemberReaped
)
QueryEffect = QueryReceived | QueryAcked | QueryAnswered | QueryFinished
LeaveEffect = LeaveAnnounced | LeaveFinished
JoinEffect = ResolveSeeds | ContactSeed | JoinEnded
Effect = (
    SwimEffect
    | MemberEvent
    | UserEventReceived
    | QueryEffect
    | PushPullReceived
    | JoinEffect
    | LeaveEffect
    | QueueDeep
)
