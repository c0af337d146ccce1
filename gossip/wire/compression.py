"""The compress message, which wraps another message (memberlist `util.go`; docs/protocol 1.3, 4.1)."""

from gossip.errors import RemoteProtocolError
from gossip.wire.lzw import compress, decompress
from gossip.wire.messages import Compressed
from gossip.wire.schema import Layout

LZW = 0
"""The ID of LZW, the only compression algorithm that memberlist defines."""

COMPRESSED = Layout(Compressed)


def pack_compressed(message: bytes) -> bytes:
    """Wrap `message` in a compress message. The result can be longer than the input."""
    return COMPRESSED.pack(Compressed(LZW, compress(message)))


def expand(message: Compressed, limit: int) -> bytes:
    """Decompress `message` and return the encoded message inside it.

    Raises:
        RemoteProtocolError: the algorithm is unknown, the data is corrupt, or the result would be longer than
            `limit` bytes.
    """
    if message.algorithm != LZW:
        raise RemoteProtocolError(f"unknown compression algorithm {message.algorithm}")
    return decompress(message.data, limit)
