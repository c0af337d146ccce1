"""Packs encoded messages into a datagram (`seal`) and unpacks them again (`unseal`).

`seal` applies these layers, from the inside out, and `unseal` removes them in reverse order:

1. A compound message, if there is more than one message.
2. Compression, if it saves bytes.
3. A CRC checksum.
4. Encryption.
5. The label header.

Compound and compress messages may be nested inside each other, but the checksum may not be nested. A message
that is not one of these wrappers is called a *leaf*.

Anyone can send a datagram, so `unseal` limits the nesting depth, the number of messages, and the number of
bytes before and after decompression. See memberlist's `net.go` and `label.go`, and docs/protocol 1.2 and 1.3.
"""

import struct
from collections.abc import Sequence
from operator import itemgetter
from zlib import crc32

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.wire.anti_replay import ReplayWindow
from gossip.wire.compression import COMPRESSED, expand, pack_compressed
from gossip.wire.keyring import Keyring, nonce_of
from gossip.wire.label import label_header, strip_label
from gossip.wire.messages import MessageType
from gossip.wire.msgpack_compat import MAX_U16

MAX_DATAGRAM_BYTES = 65_535
MAX_UNSEALED_BYTES = 16_384
"""The maximum total size of one datagram after decompression. A real member sends at most 1,400 bytes."""

MAX_EXPANSION = 32
"""The maximum compression ratio. Even 1,400 identical bytes shrink only by a factor of 17 with LZW."""

MAX_COMPRESSED_BYTES = 4096
"""The maximum number of compressed bytes that are processed per datagram, about a millisecond of work.

Failed attempts count as well. Otherwise a datagram of 666 bytes could keep an agent busy for 15 ms.
"""

MAX_PARTS = 128
"""The maximum number of leaf messages in a datagram.

About 60 of the smallest messages fit into 1,400 bytes.
"""

MAX_NESTING = 4
"""The maximum nesting depth of compound and compress messages. Real senders use two levels."""

MAX_PARTS_SENT = 127
"""The maximum number of messages in an outgoing compound message.

With more, memberlist 0.2.2 fails, because it computes the size of the length table in eight bits.
"""

COMPOUND, COMPRESS, HAS_CRC = MessageType.COMPOUND.byte, MessageType.COMPRESS.byte, MessageType.HAS_CRC.byte
CRC_HEADER = 5
NESTING = frozenset((MessageType.COMPOUND, MessageType.COMPRESS))
_first_byte = itemgetter(0)


def seal(
    parts: Sequence[bytes],
    *,
    compress: bool,
    crc: bool,
    encryption: Keyring | None,
    nonce: bytes,
    label: bytes = b"",
) -> bytes:
    """Return the datagram that carries `parts`.

    Args:
        parts: From 1 to 127 encoded messages.
        compress: Whether to compress the payload if that makes it smaller.
        crc: Whether to add a checksum. Set this only for peers that support protocol version 5.
        encryption: The keyring whose primary key encrypts the datagram, or None for no encryption.
        nonce: 12 random bytes that have never been used before. Ignored without `encryption`.
        label: The cluster's label, up to 255 bytes.

    Raises:
        LocalProtocolError: an argument exceeds a limit, or the datagram would be longer than UDP allows.
    """
    payload = parts[0] if len(parts) == 1 else _join(parts)
    if compress:
        compressed = pack_compressed(payload)
        if len(compressed) < len(payload):
            payload = compressed
    if crc:
        payload = HAS_CRC + crc32(payload).to_bytes(4, "big") + payload
    if encryption is not None:
        payload = encryption.encrypt(nonce, payload, label)
    datagram = label_header(label) + payload
    if len(datagram) > MAX_DATAGRAM_BYTES:
        raise LocalProtocolError(f"cannot send {len(datagram)} bytes: a datagram holds {MAX_DATAGRAM_BYTES}")
    return datagram


def unseal(
    datagram: bytes,
    *,
    encryption: Keyring | None,
    label: bytes = b"",
    header: bytes | None = None,
    replays: ReplayWindow | None = None,
    now: float = 0.0,
) -> list[bytes]:
    """Return the still encoded leaf messages in `datagram`. There is at least one, and none is empty.

    If a nested compound or compress message is invalid, it is returned unchanged, so that only that part
    fails when it is decoded. If a compound message is truncated, its complete leading parts are returned.

    Args:
        datagram: The bytes that the socket received.
        encryption: The keys to decrypt the datagram with. If None, the datagram must not be encrypted.
        label: The cluster's label, which encryption authenticates.
        header: The label to expect in the header, if it differs from `label` because a proxy has already
            removed the header.
        replays: The window that records decrypted datagrams and rejects duplicates.
        now: The time in monotonic seconds, for `replays`.

    Raises:
        RemoteProtocolError: a layer is invalid or missing, a limit is exceeded, or there is no message. The
            subclasses `WrongLabelError` and `ReplayError` are raised where they apply.
    """
    if len(datagram) > MAX_DATAGRAM_BYTES:
        raise RemoteProtocolError(f"datagram of {len(datagram)} bytes: expected at most {MAX_DATAGRAM_BYTES}")
    payload = strip_label(datagram, label if header is None else header)
    if encryption is not None:
        payload = _decrypt(payload, encryption, label, replays, now)
    if payload[:1] == HAS_CRC:
        payload = _strip_crc(payload)
    leaves = _expand(payload, min(MAX_UNSEALED_BYTES, MAX_EXPANSION * len(datagram)))
    if not leaves:
        raise RemoteProtocolError(f"datagram of {len(datagram)} bytes holds no message")
    return leaves


def _decrypt(
    sealed: bytes, encryption: Keyring, label: bytes, replays: ReplayWindow | None, now: float
) -> bytes:
    if replays is None:
        return encryption.decrypt(sealed, label)
    nonce = nonce_of(sealed)
    replays.refuse_known(nonce)
    plaintext = encryption.decrypt(sealed, label)
    replays.remember(nonce, now)
    return plaintext


def _join(parts: Sequence[bytes]) -> bytes:
    if not 0 < len(parts) <= MAX_PARTS_SENT:
        raise LocalProtocolError(f"cannot send {len(parts)} parts: expected 1 to {MAX_PARTS_SENT}")
    sizes = list(map(len, parts))
    if max(sizes) > MAX_U16:
        raise LocalProtocolError(f"cannot send a part of {max(sizes)} bytes: expected at most {MAX_U16}")
    return b"".join((COMPOUND, struct.pack(f">B{len(sizes)}H", len(sizes), *sizes), *parts))


def _strip_crc(payload: bytes) -> bytes:
    message = payload[CRC_HEADER:]
    if crc32(message).to_bytes(4, "big") != payload[1:CRC_HEADER]:
        raise RemoteProtocolError(f"wrong checksum of {len(message)} bytes")
    return message


def _expand(payload: bytes, output_budget: int) -> list[bytes]:
    """Return the leaf messages of `payload` in order, unwrapping compound and compress messages.

    Args:
        payload: An encoded message.
        output_budget: The maximum number of bytes that all decompression in `payload` may produce together.
    """
    if payload and payload[0] not in NESTING:
        return [payload]
    if payload[:1] == COMPOUND:
        parts = _split(payload)
        if len(parts) <= MAX_PARTS and all(parts) and NESTING.isdisjoint(map(_first_byte, parts)):
            return parts  # fast path for the usual case: one flat compound message
    leaves: list[bytes] = []
    pending = [(payload, 0)] if payload else []
    input_budget = MAX_COMPRESSED_BYTES
    while pending:
        part, depth = pending.pop()
        kind = part[:1]
        if kind not in (COMPOUND, COMPRESS) or depth == MAX_NESTING:
            leaves.append(part)
            continue
        try:
            if kind == COMPOUND:
                inner = _split(part)
            else:
                input_budget -= len(part)  # charged even if decompression fails, which takes just as long
                inner = [_decompress(part, output_budget, input_budget)]
                output_budget -= len(inner[0])
        except RemoteProtocolError:
            if depth == 0:
                raise
            leaves.append(part)  # the decoder will reject this part and still handle the others
            continue
        pending += [(each, depth + 1) for each in reversed(inner) if each]
        if len(leaves) + len(pending) > MAX_PARTS:
            raise RemoteProtocolError(f"datagram of more than {MAX_PARTS} messages")
    return leaves


def _split(compound: bytes) -> list[bytes]:
    """Return the complete leading parts of `compound`."""
    count = compound[1] if len(compound) > 1 else 0
    end = 2 + 2 * count
    if len(compound) < end:
        raise RemoteProtocolError(f"compound of {len(compound)} bytes is shorter than its table of lengths")
    parts = []
    for size in struct.unpack_from(f">{count}H", compound, 2):
        start, end = end, end + size
        if end > len(compound):
            break
        parts.append(compound[start:end])
    return parts


def _decompress(message: bytes, output_budget: int, input_budget: int) -> bytes:
    if input_budget < 0:
        raise RemoteProtocolError(f"datagram with more than {MAX_COMPRESSED_BYTES} compressed bytes")
    return expand(COMPRESSED.decode(message), output_budget)
