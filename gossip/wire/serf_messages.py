"""The declarations of Serf's messages (Serf `messages.go`; docs/protocol 5.1).

Each declaration gives the type byte, and the name and type of each field on the wire. The fields are in the
order in which Go declares them. `gossip.wire.serf_codec` encodes and decodes the messages from these
declarations. The exception is the push/pull state, which can be large and has its own incremental reader.

All of these messages travel inside memberlist's user messages or push/pulls.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated, ClassVar

from msgspec import Struct

from gossip.wire.msgpack_compat import as_bytes, as_list
from gossip.wire.schema import (
    ADDRESS,
    BOOL,
    BYTES_OR_NIL,
    I64,
    PAYLOAD,
    TEXT,
    U8,
    U16,
    U32,
    U64,
    Wire,
    WireType,
)

MAX_U64 = 2**64 - 1


class SerfMessageType(IntEnum):
    """The first byte of every Serf message."""

    LEAVE = 0
    JOIN = 1
    PUSH_PULL = 2
    USER_EVENT = 3
    QUERY = 4
    QUERY_RESPONSE = 5
    CONFLICT_RESPONSE = 6
    KEY_REQUEST = 7
    KEY_RESPONSE = 8
    RELAY = 9


def _read_byte_strings(value: object, key: bytes) -> tuple[bytes, ...]:
    return tuple(as_bytes(each, key) or b"" for each in as_list(value, key))


FILTERS = WireType(_read_byte_strings, lambda filters: filters or None)
"""A query's encoded filters. An empty list is written as nil, as Go does."""


class LeaveIntent(Struct, frozen=True, gc=False):
    """Announces that `node` is leaving deliberately, at the Lamport time `ltime`.

    With `prune`, every member also removes `node` from its member list.
    """

    TYPE: ClassVar = SerfMessageType.LEAVE

    ltime: Annotated[int, Wire("LTime", U64)]
    node: Annotated[str, Wire("Node", TEXT)]
    prune: Annotated[bool, Wire("Prune", BOOL)] = False


class JoinIntent(Struct, frozen=True, gc=False):
    """Announces that `node` has joined deliberately, at the Lamport time `ltime`."""

    TYPE: ClassVar = SerfMessageType.JOIN

    ltime: Annotated[int, Wire("LTime", U64)]
    node: Annotated[str, Wire("Node", TEXT)]


class UserEvent(Struct, frozen=True, gc=False):
    """A user event with a name and a payload. With `coalesce`, only the newest event per name matters."""

    TYPE: ClassVar = SerfMessageType.USER_EVENT

    ltime: Annotated[int, Wire("LTime", U64)]
    name: Annotated[str, Wire("Name", TEXT)]
    payload: Annotated[bytes, Wire("Payload", PAYLOAD)] = b""
    coalesce: Annotated[bool, Wire("CC", BOOL)] = False


class Query(Struct, frozen=True, gc=False):
    """A request that is gossiped to the cluster. `timeout_ns` is in nanoseconds, as on the wire."""

    TYPE: ClassVar = SerfMessageType.QUERY

    ltime: Annotated[int, Wire("LTime", U64)]
    id: Annotated[int, Wire("ID", U32)]
    addr: Annotated[bytes, Wire("Addr", ADDRESS)]
    port: Annotated[int, Wire("Port", U16)]
    source_node: Annotated[str, Wire("SourceNode", TEXT)]
    filters: Annotated[tuple[bytes, ...], Wire("Filters", FILTERS)]
    flags: Annotated[int, Wire("Flags", U32)]
    relay_factor: Annotated[int, Wire("RelayFactor", U8)]
    timeout_ns: Annotated[int, Wire("Timeout", I64)]
    name: Annotated[str, Wire("Name", TEXT)]
    payload: Annotated[bytes, Wire("Payload", PAYLOAD)] = b""


class QueryResponse(Struct, frozen=True, gc=False):
    """A member's response to a query, or its acknowledgement of the query if `flags` has bit 0 set."""

    TYPE: ClassVar = SerfMessageType.QUERY_RESPONSE

    ltime: Annotated[int, Wire("LTime", U64)]
    id: Annotated[int, Wire("ID", U32)]
    origin: Annotated[str, Wire("From", TEXT)]
    flags: Annotated[int, Wire("Flags", U32)]
    payload: Annotated[bytes | None, Wire("Payload", BYTES_OR_NIL)] = None


class PastEvent(Struct, frozen=True, gc=False):
    """A recent user event as a push/pull carries it, without an origin or a coalesce flag."""

    name: str
    payload: bytes = b""


class PastEvents(Struct, frozen=True, gc=False):
    """All user events of one Lamport time."""

    ltime: int
    events: tuple[PastEvent, ...]


class SerfPushPull(Struct, frozen=True, gc=False):
    """Serf's part of a push/pull.

    It holds the three Lamport clocks, the time of each member's last status change, the members that have
    left, and the recent user events.
    """

    ltime: int
    status_ltimes: Mapping[str, int]
    left_members: tuple[str, ...]
    event_ltime: int
    events: tuple[PastEvents, ...]
    query_ltime: int


class OtherSerfMessage(Struct, frozen=True, gc=False):
    """A message that `serf_codec` leaves undecoded: a conflict response, a key message or a relay."""

    kind: SerfMessageType
    body: bytes


SerfGossip = LeaveIntent | JoinIntent | UserEvent | Query
SerfMessage = SerfGossip | QueryResponse | SerfPushPull | OtherSerfMessage
