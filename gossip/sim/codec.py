"""Optional wire encoding, which encodes and decodes simulated messages exactly as the real agent does.

By default, the simulator passes messages and push/pull states between nodes by reference, because encoding
and decoding them takes four to five times as much CPU time as the protocol itself.

With wire encoding, every datagram goes through compound packing, compression, checksum and encryption. Every
stream is encoded, split into chunks and read incrementally. Nonces and chunk sizes come from a separate
random generator, so the rest of the run draws the same random numbers with and without wire encoding.
"""

from collections.abc import Sequence
from random import Random

from gossip.errors import RemoteProtocolError
from gossip.wire.codec import encode, encode_push_pull
from gossip.wire.keyring import NONCE_BYTES, Keyring
from gossip.wire.messages import Ack, Ping, PushPull, StreamMessage
from gossip.wire.packet import seal, unseal
from gossip.wire.stream import StreamReader, seal_stream

KEY_BYTES = 16
MAX_CHUNK_BYTES = 4096


class WireCodec:
    """Converts messages to bytes and back, like an agent with the given compression and encryption."""

    __slots__ = ("_compress", "_keyring", "_rng")

    def __init__(self, seed: int, *, compress: bool, encrypt: bool) -> None:
        self._rng = Random(f"bytes/{seed}")
        self._compress = compress
        self._keyring = Keyring([self._rng.randbytes(KEY_BYTES)]) if encrypt else None

    def seal(self, parts: Sequence[bytes], *, crc: bool) -> bytes:
        """Return the datagram that contains the encoded messages `parts`."""
        return seal(parts, compress=self._compress, crc=crc, encryption=self._keyring, nonce=self._nonce())

    def unseal(self, datagram: bytes) -> list[bytes]:
        """Return the encoded messages that `datagram` contains."""
        return unseal(datagram, encryption=self._keyring)

    def write(self, message: PushPull | Ping | Ack) -> bytes:
        """Return the bytes that an agent would write to a TCP stream for `message`."""
        encoded = encode_push_pull(message) if isinstance(message, PushPull) else encode(message)
        return seal_stream(encoded, compress=self._compress, encryption=self._keyring, nonce=self._nonce())

    def read(self, stream: bytes) -> StreamMessage:
        """Decode the message in `stream`, feeding the bytes to the reader in chunks of random size.

        Raises:
            RemoteProtocolError: the stream is malformed or truncated.
        """
        reader = StreamReader(encryption=self._keyring)
        start = 0
        while start < len(stream):
            size = 1 + int(self._rng.random() * MAX_CHUNK_BYTES)
            reader.receive_data(stream[start : start + size])
            start += size
            message = reader.next_event()
            if message is not None:
                return message
        reader.receive_eof()
        if (message := reader.next_event()) is not None:
            return message
        raise RemoteProtocolError(f"stream of {len(stream)} bytes ends without a message")

    def _nonce(self) -> bytes:
        return self._rng.randbytes(NONCE_BYTES) if self._keyring is not None else b""
