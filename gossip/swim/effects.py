"""Effects: values that describe the I/O that SWIM needs, or an event that it reports.

SWIM does no I/O itself. The *driver*, which is the agent or the simulator, drains the node's `effects()`
after every input and carries out each effect.
"""

from msgspec import Struct

from gossip.wire.address import Address


class SendPacket(Struct, frozen=True, gc=False):
    """Send `parts` as one datagram.

    If the packet has a direct message, such as a ping, that message comes first. The other parts are
    piggybacked broadcasts. `crc` is set only if the peer is known to support protocol version 5.
    """

    to: Address
    parts: tuple[bytes, ...]
    crc: bool = False


class OpenPushPull(Struct, frozen=True, gc=False):
    """Connect to `to` over TCP, send `local_state(join=join)`, and merge the reply.

    Merge with `replay` set, even for a join. This node is contacting a member that it already knows, and
    needs the user events that it has missed since their last contact.
    """

    to: Address
    node: str
    """The member's name, or ``host:port`` if the peer is not a known member."""
    join: bool


class OpenStreamPing(Struct, frozen=True, gc=False):
    """Send the encoded `ping` over TCP, and report a matching ack that arrives before `deadline`.

    `deadline` uses the same monotonic clock as `now`.
    """

    to: Address
    node: str
    seq: int
    ping: bytes
    deadline: float


class BroadcastFinished(Struct, frozen=True, gc=False):
    """The broadcast queued with `token` has reached nearly all members, or was replaced."""

    token: int


class MessageRejected(Struct, frozen=True, gc=False):
    """A peer's message violated the protocol and was ignored. Log this with a rate limit."""

    source: str
    reason: str


class NameConflict(Struct, frozen=True, gc=False):
    """An agent at `theirs` claims the name of the member at `mine`. The claim was ignored."""

    name: str
    mine: Address
    theirs: Address
    is_older: bool = False
    """Whether the other agent had the name first. Only set if the conflict is over this node's own name."""


class PingFromElsewhere(Struct, frozen=True, gc=False):
    """A ping from the member `node` came from a host other than the one that the member advertises."""

    node: str
    source: Address


class PathsChecked(Struct, frozen=True, gc=False):
    """The result of a path check: which of the three pings the member `node` acked.

    `small` is a normal UDP ping, `full` is a UDP ping of the maximum packet size, and `stream` is a TCP ping.
    """

    node: str
    small: bool
    full: bool
    stream: bool


Effect = (
    SendPacket
    | OpenPushPull
    | OpenStreamPing
    | BroadcastFinished
    | MessageRejected
    | NameConflict
    | PingFromElsewhere
    | PathsChecked
)
