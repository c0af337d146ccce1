"""Reads and writes the messages of a TCP stream between two members.

A stream carries one message in each direction (memberlist `net.go`; docs/protocol 2). From the outside in,
the layers are:

1. The label header, which only the side that opened the stream sends.
2. An encrypted frame, if encryption is on.
3. A compress message, if the sender compresses.
4. The message itself.

Only the encrypted frame declares its length. Every other layer ends with its last msgpack object, or after a
number of bytes that an earlier object declared. The reader must therefore never wait for more bytes than the
message needs.

`StreamReader` does no I/O. As with h11, the caller feeds it received bytes and then asks for the message.
Internally, the parser is a generator that is suspended whenever it needs more bytes. The input is untrusted,
so every declared length and every msgpack object is checked against a limit before memory is allocated for
it.
"""

import re
from collections.abc import Callable, Generator
from typing import TypeVar

from msgpack import OutOfData, Unpacker
from msgspec import Struct

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.wire.anti_replay import ReplayWindow
from gossip.wire.codec import ACK, ERROR, NODE_STATE, PING, PUSH_PULL_HEADER, USER_HEADER, read_node_state
from gossip.wire.compression import COMPRESSED, expand, pack_compressed
from gossip.wire.keyring import OVERHEAD, Keyring, nonce_of
from gossip.wire.label import DOUBLE_LABEL, HAS_LABEL, WrongLabelError, label_header, wrong_label
from gossip.wire.messages import (
    MessageType,
    NodeState,
    PushPull,
    StreamMessage,
    UserMessage,
)
from gossip.wire.msgpack_compat import MALFORMED, MAX_ELEMENTS, Fields, as_struct, kind_of, reason

MIB = 2**20
MAX_FRAME_BYTES = 20 * MIB
"""The maximum length of an encrypted frame. This is memberlist's limit."""

MAX_MESSAGE_BYTES = 16 * MIB
"""The maximum length of a message in uncompressed form. A push/pull of 16,000 members takes about 5 MB."""

MAX_EXPANSION = 64
"""The maximum compression ratio. A real member list shrinks by a factor of about ten."""

MAX_COMPRESSED_BYTES = 4 * MIB
"""The maximum length of a compressed message.

Decompressing this much takes about a second. The push/pull of a large cluster needs a tenth of it.
"""

MAX_OBJECT_BYTES = 64 * 1024
"""The maximum length of one header or push/pull entry.

An entry has a name, an address and 512 bytes of tags.
"""

SLICE_BYTES = 4096
"""How many bytes are passed to msgpack at a time, so that an oversized object is detected before it is built.
"""

NOT_CONFIGURED = "Remote state is encrypted and encryption is not configured"
NOT_ENCRYPTED = "Encryption is configured but remote state is not encrypted"
"""`NOT_CONFIGURED` and `NOT_ENCRYPTED` are sent to peers as error messages. Both texts are Serf's."""

COMPRESS, ENCRYPT = MessageType.COMPRESS.byte, MessageType.ENCRYPT.byte

_PLAIN_START = re.compile(rb"[\x81-\x8f][\xa1-\xbf][A-Z][a-z]{2}")
"""What follows the type byte of an unencrypted message: a small msgpack map, and the name of a field."""
_FRAME_START = re.compile(rb"[\x00\x01](?!\x00{3})...[\x00\x01].{28}", re.DOTALL)
"""What follows the type byte of an encrypted frame: its length, its version, and at least a nonce and tag."""

T = TypeVar("T")
Reading = Generator[bool, None, T]
"""A parser generator that eventually returns a T.

It yields False when it needs more bytes, and True just before a step that can take a long time.
"""


class StreamReader:
    """Reads the single message that the peer sends over a stream.

    Pass received bytes to `receive_data` and call `next_event`, and repeat until `next_event` returns the
    message. At the end of the stream, call `receive_eof` and then `next_event` once more. Bytes after the
    message are ignored.
    """

    __slots__ = ("_envelope", "_error", "_incoming", "_pauses", "_reading", "_rows", "has_work")

    def __init__(
        self,
        *,
        encryption: Keyring | None,
        label: bytes = b"",
        header: bytes | None = None,
        replays: ReplayWindow | None = None,
        pauses: bool = False,
    ) -> None:
        """Create a reader at the beginning of a stream.

        Args:
            encryption: The keys to decrypt the message with. If None, the message must not be encrypted.
            label: The cluster's label, which encryption authenticates.
            header: The label to expect in the stream's header. None means `label`. Pass b"" to expect no
                header, as when reading the reply on a stream that this node opened.
            replays: The window that is used to reject a replayed encrypted frame. Once the message is
                complete, the caller must record `nonce` in this window.
            pauses: If True, `next_event` sets `has_work` and returns None before each slow step: decryption,
                and decompression with the decoding that follows. The next call performs that step, and may be
                made from another thread.
        """
        self.has_work = False
        self._pauses = pauses
        self._incoming = _InputBuffer(b"", ended=False)
        self._rows: list[NodeState] = []
        self._envelope = _Envelope(encryption, label, label if header is None else header, replays)
        reading = _read_stream(self._incoming, self._envelope, self._rows)
        self._reading: Reading[StreamMessage] | None = reading
        self._error: str | None = None

    @property
    def rows(self) -> int:
        """The number of push/pull entries read so far. Each entry uses memory, however short its encoding."""
        return len(self._rows)

    @property
    def nonce(self) -> bytes:
        """The nonce of the encrypted frame after successful decryption, otherwise b""."""
        return self._envelope.nonce

    @property
    def is_key_mismatch(self) -> bool:
        """Whether reading has failed because the peer is an agent with another key, or one side has no key.

        A port scanner causes the same error messages, but its bytes do not look like an agent's.
        """
        return self._envelope.is_key_mismatch

    def receive_data(self, data: bytes) -> None:
        """Buffer received bytes. Call `next_event` afterwards.

        Raises:
            LocalProtocolError: `receive_eof` has already been called.
        """
        if self._incoming.ended:
            raise LocalProtocolError(f"{len(data)} bytes after the end of the stream")
        if self._reading is not None:
            self._incoming.append(data)

    def receive_eof(self) -> None:
        """Record that the stream has ended. Call `next_event` afterwards."""
        self._incoming.ended = True

    def next_event(self) -> StreamMessage | None:
        """Return the message once it is complete.

        Return None while more data is needed, and on every call after the message has been returned.

        Raises:
            RemoteProtocolError: the input is invalid or ended too early. All later calls raise as well.
        """
        if self._error is not None:
            raise RemoteProtocolError(self._error)
        if self._reading is None:
            return None
        try:
            self.has_work = next(self._reading)
            while self.has_work and not self._pauses:
                self.has_work = next(self._reading)
        except StopIteration as stop:
            self.has_work, self._reading = False, None
            message: StreamMessage = stop.value
            return message
        except RemoteProtocolError as error:
            self.has_work, self._reading, self._error = False, None, str(error)
            raise
        return None


def seal_stream(
    message: bytes,
    *,
    compress: bool,
    encryption: Keyring | None,
    nonce: bytes,
    label: bytes = b"",
    reply: bool = False,
) -> bytes:
    """Return the bytes that carry the encoded `message` over a stream.

    Args:
        message: The result of `encode` or `encode_push_pull`.
        compress: Whether to compress. As in Serf, the message is compressed even if that makes it longer. It
            is left uncompressed if the result would exceed `MAX_COMPRESSED_BYTES`.
        encryption: The keyring whose primary key encrypts the message, or None for no encryption.
        nonce: 12 random bytes that have never been used before. Ignored without `encryption`.
        label: The cluster's label, up to 255 bytes.
        reply: Whether the peer opened this stream. In a reply, the label is authenticated but not sent.

    Raises:
        LocalProtocolError: an argument or the encrypted frame exceeds a limit.
    """
    payload = pack_compressed(message) if compress else message
    if compress and len(payload) > MAX_COMPRESSED_BYTES:
        payload = message  # readers have a much higher limit for uncompressed messages
    if encryption is not None:
        size = len(payload) + OVERHEAD
        if size > MAX_FRAME_BYTES:
            raise LocalProtocolError(f"cannot send a frame of {size} bytes: the limit is {MAX_FRAME_BYTES}")
        header = ENCRYPT + size.to_bytes(4, "big")
        payload = header + encryption.encrypt(nonce, payload, header + label)
    return payload if reply else label_header(label) + payload


class _Envelope(Struct):
    """The label and encryption settings that the incoming message must match."""

    encryption: Keyring | None
    label: bytes
    header: bytes
    replays: ReplayWindow | None
    nonce: bytes = b""
    is_key_mismatch: bool = False


class _InputBuffer:
    """A buffer of received bytes that have not been consumed yet, with an end-of-stream flag."""

    __slots__ = ("_buffer", "_total", "ended")

    def __init__(self, data: bytes, *, ended: bool) -> None:
        self._buffer = bytearray(data)
        self._total = len(data)
        self.ended = ended

    def append(self, data: bytes) -> None:
        self._buffer += data
        self._total += len(data)

    def take(self, size: int) -> Reading[bytes]:
        """Consume and return exactly `size` bytes."""
        while len(self._buffer) < size:
            yield from self._wait()
        return self._consume(size)

    def take_some(self) -> Reading[bytes]:
        """Consume and return between 1 and `SLICE_BYTES` bytes."""
        while not self._buffer:
            yield from self._wait()
        return self._consume(SLICE_BYTES)

    def starts_with(self, byte: bytes) -> Reading[bool]:
        """Return whether the next byte is `byte`, without consuming it."""
        while not self._buffer:
            yield from self._wait()
        return self._buffer.startswith(byte)

    def matches(self, start: re.Pattern[bytes]) -> bool:
        """Return whether the bytes that have arrived so far begin with `start`."""
        return start.match(self._buffer) is not None

    def _consume(self, size: int) -> bytes:
        with memoryview(self._buffer) as view:
            data = bytes(view[:size])
        del self._buffer[:size]
        return data

    def _wait(self) -> Reading[None]:
        if self.ended:
            where = "in the middle of a message" if self._total else "before a message"
            raise RemoteProtocolError(f"stream ended after {self._total} bytes, {where}")
        if self._total > MAX_MESSAGE_BYTES:
            raise RemoteProtocolError(f"stream of more than {MAX_MESSAGE_BYTES} bytes")
        yield False


class _ObjectParser:
    """Reads msgpack objects, and the raw bytes that follow them, from an `_InputBuffer` buffer."""

    __slots__ = ("_fed", "_incoming", "_limit", "_unpacker")

    def __init__(self, incoming: _InputBuffer, limit: int, max_elements: int) -> None:
        self._incoming = incoming
        self._limit = limit
        self._fed = 0
        self._unpacker = Unpacker(
            None,
            raw=True,
            max_buffer_size=limit + 2 * SLICE_BYTES,
            max_array_len=max_elements,
            max_map_len=max_elements,
        )

    def next_struct(self, order: tuple[bytes, ...]) -> Reading[Fields]:
        return as_struct((yield from self._next(self._unpacker.unpack)), order)

    def next_flat_map(self) -> Reading[Fields]:
        """Read a map entry by entry, so that `max_elements` limits its values but not the map itself."""
        count = yield from self._next(self._unpacker.read_map_header)
        if count > MAX_ELEMENTS:
            raise RemoteProtocolError(f"map of {count} elements: expected at most {MAX_ELEMENTS}")
        fields: dict[bytes, object] = {}
        for _ in range(count):
            key = yield from self._next(self._unpacker.unpack)
            if not isinstance(key, bytes):
                raise RemoteProtocolError(f"map key is {kind_of(key)}, expected text")
            fields[key] = yield from self._next(self._unpacker.unpack)
        return fields

    def take(self, size: int) -> Reading[bytes]:
        """Consume and return exactly `size` raw bytes after the last object."""
        head: bytes = self._unpacker.read_bytes(min(size, self._fed - self._unpacker.tell()))
        return head + (yield from self._incoming.take(size - len(head)))

    def _next(self, read: Callable[[], T]) -> Reading[T]:
        start = self._unpacker.tell()
        while True:
            try:
                value = read()
                break
            except OutOfData:
                self._check(self._fed - start)
            except MALFORMED as error:
                raise RemoteProtocolError(f"malformed msgpack in a stream: {reason(error)}") from None
            piece = yield from self._incoming.take_some()
            self._unpacker.feed(piece)
            self._fed += len(piece)
        self._check(self._unpacker.tell() - start)
        return value

    def _check(self, size: int) -> None:
        if size > self._limit:
            raise RemoteProtocolError(
                f"msgpack object of {size} or more bytes: expected at most {self._limit}"
            )


def _read_stream(
    incoming: _InputBuffer, envelope: _Envelope, rows: list[NodeState]
) -> Reading[StreamMessage]:
    yield from _read_label(incoming, envelope.header)
    kind = yield from incoming.take(1)
    if kind == ENCRYPT:
        incoming = yield from _read_frame(incoming, envelope)
        kind = yield from incoming.take(1)
    elif kind == HAS_LABEL:
        raise WrongLabelError(DOUBLE_LABEL)
    elif envelope.encryption is not None:
        envelope.is_key_mismatch = incoming.matches(_PLAIN_START)
        raise RemoteProtocolError(NOT_ENCRYPTED)
    if kind == COMPRESS:
        incoming = yield from _read_compressed(incoming)
        kind = yield from incoming.take(1)
    return (yield from _read_message(kind, _ObjectParser(incoming, MAX_OBJECT_BYTES, MAX_ELEMENTS), rows))


def _read_label(incoming: _InputBuffer, label: bytes) -> Reading[None]:
    if not (yield from incoming.starts_with(HAS_LABEL)):
        matches = not label
    else:
        size = (yield from incoming.take(2))[1]
        matches = (yield from incoming.take(size)) == label != b""
    if not matches:
        raise WrongLabelError(wrong_label(label))


def _read_frame(incoming: _InputBuffer, envelope: _Envelope) -> Reading[_InputBuffer]:
    if envelope.encryption is None:
        envelope.is_key_mismatch = incoming.matches(_FRAME_START)
        raise RemoteProtocolError(NOT_CONFIGURED)
    length = yield from incoming.take(4)
    size = int.from_bytes(length, "big")
    if size > MAX_FRAME_BYTES:
        raise RemoteProtocolError(f"encrypted frame of {size} bytes: expected at most {MAX_FRAME_BYTES}")
    frame = yield from incoming.take(size)
    if envelope.replays is not None:
        envelope.replays.refuse_known(nonce_of(frame))
    yield True
    try:
        plaintext = envelope.encryption.decrypt(frame, ENCRYPT + length + envelope.label)
    except RemoteProtocolError:
        envelope.is_key_mismatch = _FRAME_START.match(length + frame[:OVERHEAD]) is not None
        raise
    envelope.nonce = nonce_of(frame)
    return _InputBuffer(plaintext, ended=True)


def _read_compressed(incoming: _InputBuffer) -> Reading[_InputBuffer]:
    objects = _ObjectParser(incoming, MAX_COMPRESSED_BYTES, max_elements=0)
    fields = yield from objects.next_flat_map()
    yield True
    message = COMPRESSED.read(fields)
    limit = min(MAX_MESSAGE_BYTES, MAX_EXPANSION * len(message.data))
    return _InputBuffer(expand(message, limit), ended=True)


def _read_message(kind: bytes, objects: _ObjectParser, rows: list[NodeState]) -> Reading[StreamMessage]:
    if kind == PUSH_PULL_HEADER.head:
        return (yield from _read_push_pull(objects, rows))
    if kind == USER_HEADER.head:
        header = USER_HEADER.read((yield from objects.next_struct(USER_HEADER.order)))
        return UserMessage((yield from objects.take(header.size)))
    for layout in (PING, ACK, ERROR):
        if kind == layout.head:
            return layout.read((yield from objects.next_struct(layout.order)))
    raise RemoteProtocolError(f"message type {kind.hex()}: not allowed in a stream")


def _read_push_pull(objects: _ObjectParser, rows: list[NodeState]) -> Reading[PushPull]:
    header = PUSH_PULL_HEADER.read((yield from objects.next_struct(PUSH_PULL_HEADER.order)))
    for _ in range(header.nodes):
        row = read_node_state((yield from objects.next_struct(NODE_STATE.order)))
        if row is not None:
            rows.append(row)
    user_state = yield from objects.take(header.user_bytes)
    return PushPull(join=header.join, nodes=tuple(rows), user_state=user_state)
