"""Reads and writes streams of msgpack rows, the building blocks of a recording, with size limits."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import cast

import msgpack
from msgspec import to_builtins

from gossip.errors import GossipError, RemoteProtocolError
from gossip.wire.object_reader import CHUNK_BYTES, ObjectReader

MAX_STREAM_BYTES = 64 * 1024 * 1024
"""Maximum size of a state or a window of inputs that will be read. A state with 16,384 members takes 7 MB."""
MAX_ITEMS = 2**18
"""Maximum number of items in a row or value. This is twice the number of names allowed in a push/pull."""
MAX_LISTS = 2**18
"""Maximum number of lists and maps in a row. A push/pull has one per member."""


class RecordingError(GossipError):
    """A recording cannot be read or replayed. The message is a single line to show to the user."""


class OtherVersionError(RecordingError):
    """The recorded state can be restored only by the version that wrote it. The rest is still readable."""


@contextmanager
def as_recording_error(what: str) -> Iterator[None]:
    """Convert any unexpected exception raised while processing untrusted file contents to RecordingError.

    Raises:
        RecordingError: an exception other than GossipError occurred. The message starts with `what`.
    """
    try:
        yield
    except GossipError:
        raise
    except Exception as error:
        raise RecordingError(f"{what}: {type(error).__name__}: {error}") from error


def plain_values(value: object) -> object:
    """Convert a value, such as a struct, to numbers, strings, bytes, lists and maps.

    Raises:
        TypeError: the value contains an unsupported type. This is a bug.
    """
    return to_builtins(value, builtin_types=(bytes,), enc_hook=_plain_part)


def plain_scalar(value: object) -> object:
    """Convert an instance of a subclass of str, bytes, int or float (such as `Seconds`) to its base type.

    Raises:
        TypeError: the value has none of these types.
    """
    for kind in (str, bytes, int, float):
        if isinstance(value, kind):
            return cast(Callable[[object], object], kind)(value)
    raise TypeError(f"{value!r} cannot be recorded")


def _plain_part(value: object) -> object:
    return dict(value) if isinstance(value, Mapping) else plain_scalar(value)


def pack_row(row: object) -> bytes:
    """Encode one row of a stream."""
    return cast(bytes, _packer.pack(row))


def unpack_rows(stream: bytes) -> Iterator[object]:
    """Decode a stream and yield its rows.

    Raises:
        RecordingError: the stream is corrupt, truncated or too long.
    """
    if len(stream) > MAX_STREAM_BYTES:
        raise RecordingError(f"{len(stream)} bytes exceed the limit of {MAX_STREAM_BYTES}")
    reader = ObjectReader(max_bytes=len(stream), max_items=MAX_ITEMS, max_lists=MAX_LISTS)
    try:
        for start in range(0, len(stream), CHUNK_BYTES):
            reader.receive_data(stream[start : start + CHUNK_BYTES])
            while (row := reader.next_object()) is not None:
                yield row[0]
    except RemoteProtocolError as error:
        raise RecordingError(f"corrupt after byte {reader.position}: {error}") from None
    if reader.position != len(stream):
        raise RecordingError(f"truncated after byte {reader.position}")


_packer = msgpack.Packer(unicode_errors="surrogateescape")
