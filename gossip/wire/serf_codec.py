"""Encodes and decodes Serf's messages: a type byte followed by a msgpack map.

Serf's messages travel as the payload of memberlist's user messages. Serf's push/pull state follows the member
entries in memberlist's push/pull. Message types 6 to 9 belong to queries, and are returned undecoded for
`query_codec`. See Serf's `messages.go`, and docs/protocol 5.1 and 5.4.

A push/pull state can be up to 20 MiB of untrusted input, so it is read element by element, with a limit on
each container. If it were unpacked in one step, a hostile message of nested empty maps would use sixty bytes
of memory per byte of input.
"""

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from msgpack import Unpacker

from gossip.errors import RemoteProtocolError
from gossip.wire.messages import MAX_U32
from gossip.wire.msgpack_compat import (
    MALFORMED,
    MAX_ELEMENTS,
    as_bytes,
    as_int,
    as_text,
    pack_struct,
    reason,
)
from gossip.wire.schema import Layout
from gossip.wire.serf_messages import (
    MAX_U64,
    JoinIntent,
    LeaveIntent,
    OtherSerfMessage,
    PastEvent,
    PastEvents,
    Query,
    QueryResponse,
    SerfGossip,
    SerfMessage,
    SerfMessageType,
    SerfPushPull,
    UserEvent,
)

MAX_SERF_GOSSIP_BYTES = 9 * 1024
"""The maximum length of an intent, event or query. This is Serf's own hard limit for an event."""

SERF_GOSSIP_CACHE_SIZE = 1024
"""The size of the cache of decoded messages.

When a thousand nodes join, each intent arrives sixteen times.
"""

MAX_CACHED_BYTES = 512
"""Longer messages are not cached, which bounds the cache's memory.

Any intent fits, and so does an event within Serf's default size limit.
"""

MAX_MEMBERS = 2**17
"""The maximum number of names in a push/pull.

It is far above the size of any practical cluster in which all members know each other.
"""

MAX_PAST_TIMES = 2048
"""The maximum number of event slots in a push/pull, including empty slots.

Each slot holds the events of one Lamport time. Serf sends its whole ring buffer of 512 slots.
"""

MAX_EVENTS_PER_TIME = 256
"""The maximum number of events that are kept for one Lamport time. Later events in the slot are skipped."""

NIL = b"\xc0"
_NOT_NIL = re.compile(rb"[^\xc0]")


_LAYOUTS = (
    Layout(LeaveIntent), Layout(JoinIntent), Layout(UserEvent), Layout(Query), Layout(QueryResponse),
)  # fmt: skip
_BY_KIND: dict[type, Layout[Any]] = {layout.kind: layout for layout in _LAYOUTS}
_BY_TYPE: dict[int, Layout[Any]] = {layout.head[0]: layout for layout in _LAYOUTS}


def encode_serf(message: SerfMessage) -> bytes:
    """Encode `message` as its type byte followed by its body."""
    if isinstance(message, SerfPushPull):
        return _pack_push_pull(message)
    if isinstance(message, OtherSerfMessage):
        return bytes((message.kind,)) + message.body
    return _BY_KIND[type(message)].pack(message)


def decode_serf(payload: bytes) -> SerfMessage:
    """Decode the payload of a memberlist user message, or the user state of a push/pull.

    Raises:
        RemoteProtocolError: `payload` is empty, of an unknown type, or malformed.
    """
    kind = payload[0] if payload else -1
    if kind in _BY_TYPE:
        message: SerfMessage = _BY_TYPE[kind].decode(payload)
        return message
    if SerfMessageType.CONFLICT_RESPONSE <= kind <= SerfMessageType.RELAY:
        return OtherSerfMessage(SerfMessageType(kind), payload[1:])
    if kind == SerfMessageType.PUSH_PULL:
        return _decode_push_pull(payload)
    raise RemoteProtocolError(f"unknown serf message type {payload[:1].hex() or 'missing'}")


def decode_serf_gossip(payload: bytes) -> SerfGossip:
    """Decode an intent, event or query. Short messages are cached, so equal bytes return the same object.

    Raises:
        RemoteProtocolError: `payload` has another type, is malformed, or is longer than
            `MAX_SERF_GOSSIP_BYTES`.
    """
    return cached_serf_gossip(payload) if len(payload) <= MAX_CACHED_BYTES else _decode_gossip(payload)


def _decode_gossip(payload: bytes) -> SerfGossip:
    if len(payload) > MAX_SERF_GOSSIP_BYTES:
        raise RemoteProtocolError(
            f"serf message of {len(payload)} bytes: expected at most {MAX_SERF_GOSSIP_BYTES}"
        )
    message = decode_serf(payload)
    if not isinstance(message, SerfGossip):
        raise RemoteProtocolError(f"serf message type {payload[:1].hex()} is not gossip")
    return message


cached_serf_gossip = lru_cache(maxsize=SERF_GOSSIP_CACHE_SIZE)(_decode_gossip)


def _pack_push_pull(state: SerfPushPull) -> bytes:
    events = [
        {
            "Events": [{"Name": past.name, "Payload": past.payload or None} for past in time.events],
            "LTime": time.ltime,
        }
        for time in state.events
    ]
    return _PUSH_PULL + pack_struct(
        {
            "EventLTime": state.event_ltime,
            "Events": events,
            "LTime": state.ltime,
            "LeftMembers": state.left_members,
            "QueryLTime": state.query_ltime,
            "StatusLTimes": dict(state.status_ltimes),
        }
    )


def _decode_push_pull(payload: bytes) -> SerfPushPull:
    body = payload[1:]
    try:
        return _PushPullReader(body).read()
    except MALFORMED as error:
        text = f"malformed msgpack in serf state of {len(body)} bytes: {reason(error)}"
        raise RemoteProtocolError(text) from None


class _PushPullReader:
    """Reads one Serf push/pull state, element by element. The caller must catch msgpack's exceptions."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        # This unpacker never builds a list or map. It reads only their headers, and then each element.
        self._unpacker = Unpacker(None, raw=True, max_buffer_size=len(body), max_array_len=0, max_map_len=0)
        self._unpacker.feed(body)
        self._clocks: dict[bytes, int] = {}
        self._status_ltimes: dict[str, int] = {}
        self._left_members: tuple[str, ...] = ()
        self._events: tuple[PastEvents, ...] = ()

    def read(self) -> SerfPushPull:
        for _ in range(self._enter_map(b"serf state", MAX_ELEMENTS)):
            self._read_field(self._unpacker.unpack())
        return SerfPushPull(
            ltime=self._clocks.get(b"LTime", 0),
            status_ltimes=self._status_ltimes,
            left_members=self._left_members,
            event_ltime=self._clocks.get(b"EventLTime", 0),
            events=self._events,
            query_ltime=self._clocks.get(b"QueryLTime", 0),
        )

    def _read_field(self, key: object) -> None:
        match key:
            case b"LTime" | b"EventLTime" | b"QueryLTime":
                self._clocks[key] = self._next_ltime(key)
            case b"StatusLTimes":
                self._status_ltimes = self._next_times(self._enter_map(key, MAX_MEMBERS))
            case b"LeftMembers":
                names = range(self._enter_array(key, MAX_MEMBERS))
                self._left_members = tuple(self._next_text(key) for _ in names)
            case b"Events":
                slots = self._next_slots(self._enter_array(key, MAX_PAST_TIMES))
                self._events = tuple(past for past in slots if past.events)
            case _:
                self._unpacker.skip()

    def _next_times(self, count: int) -> dict[str, int]:
        """Read `count` pairs of a name and a Lamport time.

        These pairs make up most of a push/pull, so valid pairs are checked inline for speed.
        """
        unpack = self._unpacker.unpack
        times: dict[str, int] = {}
        for _ in range(count):
            name, ltime = unpack(), unpack()
            if type(name) is bytes and type(ltime) is int and 0 <= ltime <= MAX_U64:
                times[name.decode("utf-8", "surrogateescape")] = ltime
            else:
                times[as_text(name, b"StatusLTimes")] = as_int(ltime, b"StatusLTimes", 0, MAX_U64)
        return times

    def _next_slots(self, count: int) -> Iterator[PastEvents]:
        """Yield the event slots that are not nil. Serf sends its whole ring buffer, which is mostly nil."""
        while count > 0:
            start = self._unpacker.tell()
            found = _NOT_NIL.search(self._body, start)
            nils = min(count, (found.start() if found else len(self._body)) - start)
            self._skip(nils)
            count -= nils
            if count > 0:
                yield self._next_past_events()
                count -= 1

    def _next_past_events(self) -> PastEvents:
        ltime, events = 0, list[PastEvent]()
        for _ in range(self._enter_map(b"Events", MAX_ELEMENTS)):
            match self._unpacker.unpack():
                case b"LTime":
                    ltime = self._next_ltime(b"LTime")
                case b"Events":
                    count = self._enter_array(b"Events", MAX_U32)
                    events = [self._next_past_event() for _ in range(min(count, MAX_EVENTS_PER_TIME))]
                    # Skip the excess events instead of rejecting the push/pull. Otherwise a member that
                    # overfills a slot on the other peers could cut this node off from them.
                    self._skip(count - len(events))
                case _:
                    self._unpacker.skip()
        return PastEvents(ltime, tuple(events))

    def _skip(self, count: int) -> None:
        for _ in range(count):
            self._unpacker.skip()

    def _next_past_event(self) -> PastEvent:
        name, payload = "", b""
        for _ in range(self._enter_map(b"Events", MAX_ELEMENTS)):
            match self._unpacker.unpack():
                case b"Name":
                    name = self._next_text(b"Name")
                case b"Payload":
                    payload = as_bytes(self._unpacker.unpack(), b"Payload") or b""
                case _:
                    self._unpacker.skip()
        return PastEvent(name, payload)

    def _next_ltime(self, key: bytes) -> int:
        return as_int(self._unpacker.unpack(), key, 0, MAX_U64)

    def _next_text(self, key: bytes) -> str:
        return as_text(self._unpacker.unpack(), key)

    def _enter_map(self, name: bytes, limit: int) -> int:
        return self._enter(self._unpacker.read_map_header, name, limit)

    def _enter_array(self, name: bytes, limit: int) -> int:
        return self._enter(self._unpacker.read_array_header, name, limit)

    def _enter(self, read_header: Callable[[], int], name: bytes, limit: int) -> int:
        """Read the header of the next list or map and return its length. Nil counts as empty."""
        if self._body.startswith(NIL, self._unpacker.tell()):
            self._unpacker.skip()
            return 0
        count = read_header()
        if count > limit:
            raise RemoteProtocolError(f"{name.decode()} has {count} elements, expected at most {limit}")
        return count


_PUSH_PULL = bytes((SerfMessageType.PUSH_PULL,))
