"""The declarations of memberlist's messages (memberlist `net.go`; docs/protocol 1.1, 1.4, 2.2).

Each declaration gives the type byte, and the name and type of each field on the wire. The fields are in the
order in which Go declares them. `gossip.wire.codec` encodes and decodes the messages from these declarations
alone.

String fields are decoded as UTF-8 with ``surrogateescape``, so a name survives unchanged whatever bytes a
peer uses in it.
"""

from enum import IntEnum
from typing import Annotated, ClassVar

from msgspec import Struct

from gossip.wire.schema import (
    ADDRESS,
    ANY_VERSIONS,
    BOOL,
    BYTES,
    BYTES_OR_NIL,
    SOURCE_ADDRESS,
    SOURCE_NODE,
    SOURCE_PORT,
    TEXT,
    U16,
    U32,
    VERSIONS,
    Wire,
    WireType,
    uint,
)

MAX_U32 = 2**32 - 1

MAX_NAME_BYTES = 512
"""The maximum length of a member's name in UTF-8, which is twice the longest host name.

Serf has no limit, but a ping contains two names and must fit into a packet.
"""

MAX_META_BYTES = 512
"""The maximum length of a member's metadata. This is memberlist's `MetaMaxSize` in `net.go`."""

MAX_NODES = 2**15
"""The maximum number of entries in a push/pull, which is twice the default `max_members`.

A limit on bytes would not be enough, because an entry can be one byte long and can be compressed.
"""

MAX_USER_BYTES = 8 * 2**20
"""The maximum length of a push/pull's user state, or of a user message over TCP.

memberlist accepts 20 MiB.
"""

PROTOCOL_VERSIONS = bytes((1, 5, 2, 2, 5, 5))
"""The versions that this agent advertises: the minimum, maximum and current memberlist protocol version,
followed by the same three for Serf.
"""


class MessageType(IntEnum):
    """The first byte of every memberlist message."""

    PING = 0
    INDIRECT_PING = 1
    ACK = 2
    SUSPECT = 3
    ALIVE = 4
    DEAD = 5
    PUSH_PULL = 6
    COMPOUND = 7
    USER = 8
    COMPRESS = 9
    ENCRYPT = 10
    NACK = 11
    HAS_CRC = 12
    ERROR = 13
    HAS_LABEL = 244

    @property
    def byte(self) -> bytes:
        """The type as a single byte, which precedes the encoded message."""
        return bytes((self,))


USER = MessageType.USER.byte
"""The type byte that precedes every message of the upper layer, which is Serf."""


class MemberState(IntEnum):
    """A member's state. The numbers are the values that a push/pull uses on the wire."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


_STATES = tuple(MemberState)


def _read_state(value: object, key: bytes) -> object:
    number = U32.read(value, key)
    return _STATES[number] if isinstance(number, int) and number < len(_STATES) else number


STATE = WireType(_read_state, int)
"""A member's state. Unknown numbers are accepted here, and `read_node_state` checks them later."""


class Ping(Struct, frozen=True, gc=False):
    """A liveness probe. The member named `node` replies with an ack to the source address."""

    TYPE: ClassVar = MessageType.PING

    seq: Annotated[int, Wire("SeqNo", U32)]
    node: Annotated[str, Wire("Node", TEXT)] = ""  # the intended receiver; empty for any member
    source_addr: Annotated[bytes, Wire("SourceAddr", SOURCE_ADDRESS)] = b""
    source_port: Annotated[int, Wire("SourcePort", SOURCE_PORT)] = 0
    source_node: Annotated[str, Wire("SourceNode", SOURCE_NODE)] = ""


class IndirectPing(Struct, frozen=True, gc=False):
    """A request to ping `target`:`port` on behalf of the sender, and to forward the ack."""

    TYPE: ClassVar = MessageType.INDIRECT_PING

    seq: Annotated[int, Wire("SeqNo", U32)]
    target: Annotated[bytes, Wire("Target", ADDRESS)]
    port: Annotated[int, Wire("Port", U16)]
    node: Annotated[str, Wire("Node", TEXT)]
    nack: Annotated[bool, Wire("Nack", BOOL)] = False  # whether to send a nack if the target does not ack
    source_addr: Annotated[bytes, Wire("SourceAddr", SOURCE_ADDRESS)] = b""
    source_port: Annotated[int, Wire("SourcePort", SOURCE_PORT)] = 0
    source_node: Annotated[str, Wire("SourceNode", SOURCE_NODE)] = ""


class Ack(Struct, frozen=True, gc=False):
    """The response to a ping."""

    TYPE: ClassVar = MessageType.ACK

    seq: Annotated[int, Wire("SeqNo", U32)]
    payload: Annotated[bytes | None, Wire("Payload", BYTES_OR_NIL)] = None  # a network coordinate, if any


class Nack(Struct, frozen=True, gc=False):
    """A relay's response that the target of an indirect ping has not acked in time (Lifeguard)."""

    TYPE: ClassVar = MessageType.NACK

    seq: Annotated[int, Wire("SeqNo", U32)]


class Suspect(Struct, frozen=True, gc=False):
    """`reporter` suspects `node` at `incarnation`, because it could not reach that member."""

    TYPE: ClassVar = MessageType.SUSPECT

    incarnation: Annotated[int, Wire("Incarnation", U32)]
    node: Annotated[str, Wire("Node", TEXT)]
    reporter: Annotated[str, Wire("From", TEXT)]


class Dead(Struct, frozen=True, gc=False):
    """`reporter` declares `node` dead at `incarnation`. If the two names are equal, `node` has left."""

    TYPE: ClassVar = MessageType.DEAD

    incarnation: Annotated[int, Wire("Incarnation", U32)]
    node: Annotated[str, Wire("Node", TEXT)]
    reporter: Annotated[str, Wire("From", TEXT)]


class Alive(Struct, frozen=True, gc=False):
    """`node` is alive at `addr`:`port` with `incarnation`."""

    TYPE: ClassVar = MessageType.ALIVE

    incarnation: Annotated[int, Wire("Incarnation", U32)]
    node: Annotated[str, Wire("Node", TEXT)]
    addr: Annotated[bytes, Wire("Addr", ADDRESS)]
    port: Annotated[int, Wire("Port", U16)]
    meta: Annotated[bytes, Wire("Meta", BYTES)]
    # Six bytes in the format of `PROTOCOL_VERSIONS`, or empty if the versions are unknown.
    versions: Annotated[bytes, Wire("Vsn", VERSIONS)]


class UserMessage(Struct, frozen=True, gc=False):
    """One Serf message, which is opaque to memberlist.

    In a packet, the payload directly follows the type byte, without a length or other framing.
    """

    TYPE: ClassVar = MessageType.USER

    payload: bytes


class UserMessageHeader(Struct, frozen=True, gc=False):
    """The header of a user message over TCP. The `size` bytes of the payload follow it."""

    TYPE: ClassVar = MessageType.USER

    size: Annotated[int, Wire("UserMsgLen", uint(MAX_USER_BYTES))]


class ErrorMessage(Struct, frozen=True, gc=False):
    """An error that a peer sends over a stream to explain why it rejects the exchange."""

    TYPE: ClassVar = MessageType.ERROR

    text: Annotated[str, Wire("Error", TEXT)]


class NodeState(Struct, frozen=True, gc=False):
    """One member's entry in a push/pull."""

    name: Annotated[str, Wire("Name", TEXT)]
    addr: Annotated[bytes, Wire("Addr", BYTES)]
    port: Annotated[int, Wire("Port", U16)]
    meta: Annotated[bytes, Wire("Meta", BYTES)]
    incarnation: Annotated[int, Wire("Incarnation", U32)]
    state: Annotated[MemberState, Wire("State", STATE)]
    versions: Annotated[bytes, Wire("Vsn", ANY_VERSIONS)]


class PushPullHeader(Struct, frozen=True, gc=False):
    """The header of a push/pull. It is followed by `nodes` entries and `user_bytes` bytes of user state."""

    TYPE: ClassVar = MessageType.PUSH_PULL

    nodes: Annotated[int, Wire("Nodes", uint(MAX_NODES))]
    user_bytes: Annotated[int, Wire("UserStateLen", uint(MAX_USER_BYTES))]
    join: Annotated[bool, Wire("Join", BOOL)]


class PushPull(Struct, frozen=True, gc=False):
    """One side of a full state exchange: the entries of all members, and the upper layer's state."""

    join: bool
    nodes: tuple[NodeState, ...]
    user_state: bytes


class Compressed(Struct, frozen=True, gc=False):
    """A wrapper around another message in compressed form."""

    TYPE: ClassVar = MessageType.COMPRESS

    algorithm: Annotated[int, Wire("Algo", uint(2**8 - 1))]  # always 0, which means LZW
    data: Annotated[bytes, Wire("Buf", BYTES)]


PacketMessage = Ping | IndirectPing | Ack | Nack | Suspect | Dead | Alive | UserMessage
StreamMessage = Ping | Ack | PushPull | UserMessage | ErrorMessage
