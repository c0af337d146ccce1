"""Reads and writes msgpack values the way HashiCorp's go-msgpack library does.

**Writing** (docs/protocol 0.1). Maps have string keys in sorted order. Both strings and bytes use the old
"raw" type family. The ``bin`` and ``str8`` types are never written.

**Reading** (docs/protocol 0.2). This module accepts everything that go-msgpack accepts, so that both
implementations agree on which messages are valid:

- integers of any width
- ``bin`` in place of a string
- nil in place of a zero value
- unknown keys with any value
- a struct encoded as an array, with its fields in declaration order
- bytes encoded as an array of numbers
- trailing bytes after the object, which are ignored

A value of the wrong type is rejected. So is a number that is negative, fractional or too large for its field.
Whatever the input, the reading functions raise only `RemoteProtocolError`.
"""

from collections.abc import Callable, Mapping

from msgpack import ExtraData, Packer, UnpackException, unpackb

from gossip.errors import RemoteProtocolError

MAX_ELEMENTS = 256
"""The maximum number of elements in one array or map of a message.

The limit is needed because msgpack allocates the declared size up front, at each level of nesting.
"""

PACK_BUFFER_BYTES = 2048
"""The initial size of msgpack's packing buffer, which grows if needed.

This size is enough for any message that is sent in a UDP packet. msgpack's default of 256 KiB is so large
that the kernel would map and zero new memory for every ping.
"""

MAX_U8 = 2**8 - 1
MAX_U16 = 2**16 - 1

MALFORMED = (ValueError, UnpackException, RecursionError, OverflowError)
"""All exceptions that msgpack raises for invalid input."""

Fields = Mapping[bytes, object]
"""A received struct. The keys are Go's field names, and the values have not been validated yet."""


def pack_value(value: object) -> bytes:
    """Encode a string, bytes, a number, None (as nil), or a list or map of these."""
    packer = Packer(use_bin_type=False, unicode_errors="surrogateescape", buf_size=PACK_BUFFER_BYTES)
    packed: bytes = packer.pack(value)
    return packed


pack_struct: Callable[[Mapping[str, object]], bytes] = pack_value
"""Encode a map of fields. The caller must list the keys in ASCII order, to match Go's encoder."""


def unpack_value(body: bytes) -> object:
    """Decode the msgpack object at the start of `body`. Strings are returned as bytes.

    Raises:
        RemoteProtocolError: `body` does not start with a complete object within the limits.
    """
    try:
        value: object = unpackb(body, raw=True, max_array_len=MAX_ELEMENTS, max_map_len=MAX_ELEMENTS)
    except ExtraData as more:
        value = more.unpacked
    except MALFORMED as error:
        raise RemoteProtocolError(f"malformed msgpack in {len(body)} bytes: {reason(error)}") from None
    return value


def unpack_struct(body: bytes, order: tuple[bytes, ...]) -> Fields:
    """Decode the struct at the start of `body` and return its fields.

    Args:
        body: Must start with a map, with nil (no fields set), or with an array of the fields in `order`.
        order: The field names, in the order in which Go declares them.

    Raises:
        RemoteProtocolError: `body` starts with something else, or with an incomplete object.
    """
    value = unpack_value(body)
    return value if type(value) is dict else as_struct(value, order)


def as_struct(value: object, order: tuple[bytes, ...]) -> Fields:
    """Return the fields of a struct that has already been unpacked. See `unpack_struct`."""
    if isinstance(value, dict):
        return value
    if value is None:
        return {}
    if isinstance(value, list):
        return dict(zip(order, value, strict=False))
    raise RemoteProtocolError(f"expected a map, got {kind_of(value)}")


def read_uint(fields: Fields, key: bytes, highest: int) -> int:
    """Return the field `key` as an unsigned integer, or 0 if it is missing or nil.

    Raises:
        RemoteProtocolError: the value is not an integer, is negative, or is above `highest`.
    """
    return as_int(fields.get(key), key, 0, highest)


def as_int(value: object, key: bytes, lowest: int, highest: int) -> int:
    """Return `value` as an integer from `lowest` to `highest`, or 0 for nil.

    Raises RemoteProtocolError, naming the field `key`, for any other value.
    """
    if value is None:
        return 0
    if type(value) is not int:
        raise RemoteProtocolError(f"{_name(key)} is {kind_of(value)}, expected an integer")
    if not lowest <= value <= highest:
        raise RemoteProtocolError(f"{_name(key)} is {value}, expected {lowest}..{highest}")
    return value


def as_bool(value: object, key: bytes) -> bool:
    """Return `value` as a boolean, or False for nil. `key` names the field in errors.

    Raises:
        RemoteProtocolError: the value is not a boolean.
    """
    if value is None:
        return False
    if not isinstance(value, bool):
        raise RemoteProtocolError(f"{_name(key)} is {kind_of(value)}, expected a boolean")
    return value


def read_text(fields: Fields, key: bytes) -> str:
    """Return the field `key` as a string, or "" if it is missing or nil.

    Bytes that are not valid UTF-8 are decoded as surrogate escapes.

    Raises:
        RemoteProtocolError: the value is not a string.
    """
    value = fields.get(key)
    return "" if value is None else as_text(value, key)


def as_text(value: object, key: bytes) -> str:
    """Return `value` as a string, decoded as in `read_text`. `key` names the field in errors."""
    if not isinstance(value, bytes):
        raise RemoteProtocolError(f"{_name(key)} is {kind_of(value)}, expected text")
    return value.decode("utf-8", "surrogateescape")


def read_bytes(fields: Fields, key: bytes) -> bytes:
    """Return the field `key` as bytes, or b"" if it is missing or nil.

    Raises:
        RemoteProtocolError: the value is neither bytes nor an array of numbers in 0..255.
    """
    return as_bytes(fields.get(key), key) or b""


def as_bytes(value: object, key: bytes) -> bytes | None:
    """Return `value` as bytes, or None for nil. `key` names the field in errors."""
    if value is None or isinstance(value, bytes):
        return value
    if not isinstance(value, list):
        raise RemoteProtocolError(f"{_name(key)} is {kind_of(value)}, expected bytes")
    if not all(type(number) is int and 0 <= number <= MAX_U8 for number in value):
        raise RemoteProtocolError(f"{_name(key)} is an array, expected only numbers in 0..{MAX_U8}")
    return bytes(value)


def as_list(value: object, key: bytes) -> list[object]:
    """Return `value` as a list, or an empty list for nil. `key` names the field in errors."""
    if value is None:
        return []
    if not isinstance(value, list):
        raise RemoteProtocolError(f"{_name(key)} is {kind_of(value)}, expected an array")
    return value


def kind_of(value: object) -> str:
    """Return the name of the type of `value`, for error messages. The value itself could be huge."""
    return "nil" if value is None else type(value).__name__


def reason(error: Exception) -> str:
    """Return the message of a msgpack exception, or the exception's name if the message is empty."""
    return str(error) or type(error).__name__


def _name(key: bytes) -> str:
    return key.decode("ascii")
