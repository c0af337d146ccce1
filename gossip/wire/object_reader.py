"""Splits an untrusted byte stream into msgpack objects, using memory in proportion to the input.

msgpack allocates the declared size of every list up front, so 3 kB of nested, unfinished lists would take 27
MB. To prevent that, each object is read in two passes:

1. Skip over the object, which allocates nothing, until all of its bytes have arrived.
2. Build the object, with a limit on the number of lists and maps that it may contain.
"""

from msgpack import BufferFull, OutOfData, Unpacker, UnpackException, unpackb

from gossip.errors import RemoteProtocolError

MALFORMED = (ValueError, UnpackException)
LENGTH_BYTES = {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
"""The size of the length field of a long list or map, by its msgpack type byte."""
CHUNK_BYTES = 64 * 1024
"""The maximum number of bytes to pass to `ObjectReader.receive_data` in one call."""


class ObjectReader:
    """An incremental msgpack decoder with limits. Invalid UTF-8 is decoded as surrogate escapes.

    After a `RemoteProtocolError`, the reader cannot be used any more, because msgpack offers no way to find
    the start of the next object.
    """

    __slots__ = ("_buffer", "_max_bytes", "_max_items", "_max_lists", "_scanner", "position")

    def __init__(self, *, max_bytes: int, max_items: int, max_lists: int) -> None:
        """Create a reader at the beginning of a stream.

        Args:
            max_bytes: The maximum length of one object.
            max_items: The maximum number of items in one list or map.
            max_lists: The maximum number of lists and maps in one object, counting the object itself. This
                also limits the nesting depth.
        """
        # Only finds the end of each object, and never builds one.
        self._scanner = Unpacker(max_buffer_size=max_bytes + CHUNK_BYTES)
        self._buffer = bytearray()
        self.position = 0  # in the stream, of the first buffered byte: the next object starts there
        self._max_bytes = max_bytes
        self._max_items = max_items
        self._max_lists = max_lists

    def receive_data(self, data: bytes) -> None:
        """Buffer up to `CHUNK_BYTES` of input. Read all complete objects before calling this again.

        Raises:
            RemoteProtocolError: the buffered bytes exceed the maximum length of an object.
        """
        try:
            self._scanner.feed(data)
        except BufferFull:
            raise self._too_long() from None
        self._buffer += data

    def next_object(self) -> tuple[object] | None:
        """Return the next complete object, or None if more data is needed.

        The object is wrapped in a tuple, because a nil object would otherwise also be None.

        Raises:
            RemoteProtocolError: the bytes are not msgpack, or exceed a limit.
        """
        try:
            self._scanner.skip()
        except OutOfData:
            self._check_incomplete_object()
            return None
        except MALFORMED as error:
            raise _malformed(error) from None
        size = self._scanner.tell() - self.position
        if size > self._max_bytes:
            raise self._too_long()
        value = self._build(bytes(self._buffer[:size]))
        del self._buffer[:size]
        self.position += size
        return (value,)

    def _check_incomplete_object(self) -> None:
        """Reject an incomplete object early if it is already certain to exceed a limit."""
        if len(self._buffer) > self._max_bytes:
            raise self._too_long()
        length = self._buffer[1 : 1 + LENGTH_BYTES.get(self._buffer[0], 0)] if self._buffer else b""
        if int.from_bytes(length, "big") > self._max_items:
            raise _malformed(ValueError(f"a list or map of more than {self._max_items} items"))

    def _build(self, data: bytes) -> object:
        remaining = self._max_lists

        def count(value: object) -> object:
            nonlocal remaining
            remaining -= 1
            if remaining < 0:
                raise ValueError(f"more than {self._max_lists} lists and maps")
            return value

        try:
            value: object = unpackb(
                data,
                raw=False,
                unicode_errors="surrogateescape",
                strict_map_key=True,
                max_array_len=self._max_items,
                max_map_len=self._max_items,
                max_ext_len=0,
                list_hook=count,
                object_hook=count,
            )
        except MALFORMED as error:
            raise _malformed(error) from None
        return value

    def _too_long(self) -> RemoteProtocolError:
        return RemoteProtocolError(f"message is longer than {self._max_bytes} bytes")


def _malformed(error: Exception) -> RemoteProtocolError:
    return RemoteProtocolError(f"bytes are not a valid message: {error or type(error).__name__}")
