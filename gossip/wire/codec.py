"""Encodes and decodes memberlist's messages: a type byte followed by a msgpack map.

The fields of each message are declared in `messages`, and this module looks up the declaration by type. It
does not deal with the packets and streams that carry the messages. Serf's messages are opaque here, as the
payload of a user message. See memberlist's `net.go`, and docs/protocol 1.4 and 2.2.

A member receives the same gossip message (alive, suspect or dead) many times, so `decode_gossip` caches its
results. A cache hit takes less than a tenth of the time of decoding. Equal bytes return the same object, and
callers may use that for fast comparisons.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Annotated, Any

from msgspec.structs import asdict

from gossip.errors import RemoteProtocolError
from gossip.wire.address import ADDRESS_LENGTHS
from gossip.wire.messages import (
    USER,
    Ack,
    Alive,
    Dead,
    ErrorMessage,
    IndirectPing,
    MemberState,
    Nack,
    NodeState,
    PacketMessage,
    Ping,
    PushPull,
    PushPullHeader,
    Suspect,
    UserMessage,
    UserMessageHeader,
)
from gossip.wire.msgpack_compat import Fields
from gossip.wire.schema import BYTES, VERSION_BYTES, Layout, Wire

MAX_GOSSIP_BYTES = 2048
"""The maximum length of an alive, suspect or dead message.

Peers could not forward a longer message, because memberlist's packets hold 1400 bytes.
"""

GOSSIP_CACHE_SIZE = 1024
"""The size of the `decode_gossip` cache. It covers the last few seconds, even while a thousand nodes join."""

PADDING_HEADER_BYTES = 11
"""The overhead of the `Padding` field: its name and a two-byte length."""
MIN_PADDING_BYTES = 256
"""The minimum padding. From this size on, every msgpack dialect encodes the length in two bytes."""


class _PaddedPing(Ping, frozen=True, gc=False):
    """A ping padded to a given length."""

    padding: Annotated[bytes, Wire("Padding", BYTES)] = b""


PING = Layout(Ping)
_PADDED_PING = Layout(_PaddedPing)
ACK = Layout(Ack)
ERROR = Layout(ErrorMessage)
NODE_STATE = Layout(NodeState)
PUSH_PULL_HEADER = Layout(PushPullHeader)
USER_HEADER = Layout(UserMessageHeader)

_PROBE_MESSAGES = {layout.head: layout for layout in (PING, ACK, Layout(IndirectPing), Layout(Nack))}
_GOSSIP = {layout.head: layout for layout in (Layout(Suspect), Layout(Dead), Layout(Alive))}
_BY_KIND: dict[type, Layout[Any]] = {
    layout.kind: layout for layout in (*_PROBE_MESSAGES.values(), *_GOSSIP.values(), ERROR)
}


def encode(message: PacketMessage | ErrorMessage) -> bytes:
    """Encode `message` as its type byte followed by its body.

    Raises:
        LocalProtocolError: the `versions` of an alive message has one to five bytes, which crashes old peers.
    """
    if isinstance(message, UserMessage):
        return USER + message.payload
    return _BY_KIND[type(message)].pack(message)


def decode(part: bytes) -> PacketMessage:
    """Decode one message from a packet. Compound and compress layers must already be removed.

    Raises:
        RemoteProtocolError: `part` is empty or malformed, or its type is not allowed in a packet.
    """
    kind = part[:1]
    if kind in _PROBE_MESSAGES:
        return _PROBE_MESSAGES[kind].decode(part)
    if kind in _GOSSIP:
        if len(part) > MAX_GOSSIP_BYTES:
            raise RemoteProtocolError(f"gossip of {len(part)} bytes: expected at most {MAX_GOSSIP_BYTES}")
        return _GOSSIP[kind].decode(part)
    if kind == USER:
        return UserMessage(part[1:])
    raise RemoteProtocolError(f"message type {kind.hex() or 'missing'}: no packet carries it")


@lru_cache(maxsize=GOSSIP_CACHE_SIZE)
def decode_gossip(part: bytes) -> Alive | Suspect | Dead:
    """Decode an alive, suspect or dead message. Equal bytes return the same cached object.

    Raises:
        RemoteProtocolError: `part` has another type, is malformed, or is longer than `MAX_GOSSIP_BYTES`.
    """
    message = decode(part)
    if not isinstance(message, (Alive, Suspect, Dead)):
        raise RemoteProtocolError(f"message type {part[:1].hex()} is not gossip")
    return message


def encode_push_pull(state: PushPull) -> bytes:
    """Encode `state` as the type byte, the header, the member entries and the user state.

    Raises:
        LocalProtocolError: the `versions` of an entry has one to five bytes, which crashes old peers.
    """
    header = PushPullHeader(len(state.nodes), len(state.user_state), state.join)
    return PUSH_PULL_HEADER.pack(header) + b"".join(map(NODE_STATE.pack, state.nodes)) + state.user_state


def read_node_state(fields: Fields) -> NodeState | None:
    """Return one push/pull entry, or None if its address, state or versions are invalid.

    A Go peer can store such an entry and pass it on. If the entry caused the whole push/pull to be rejected,
    one bad member could cut this node off from all others.

    Raises:
        RemoteProtocolError: a field has the wrong type or range.
    """
    row = NODE_STATE.read(fields)
    is_valid = (
        type(row.state) is MemberState
        and len(row.addr) in ADDRESS_LENGTHS
        and len(row.versions) in (0, VERSION_BYTES)
    )
    return row if is_valid else None


def padded_ping(ping: Ping, length: int, padding: Callable[[int], bytes]) -> bytes:
    """Encode `ping`, padded to `length` bytes with a field that receivers ignore (docs/protocol 0.2).

    `padding(n)` must return `n` bytes. If fewer than `MIN_PADDING_BYTES` bytes of padding would fit, the ping
    is returned without padding.
    """
    missing = length - len(encode(ping)) - PADDING_HEADER_BYTES
    if missing < MIN_PADDING_BYTES:
        return encode(ping)
    return _PADDED_PING.pack(_PaddedPing(**asdict(ping), padding=padding(missing)))
