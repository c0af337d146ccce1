"""Reads typed values from the maps of Serf's IPC protocol (docs/protocol 0.3 and 6.1).

The rules are those of Go's decoder:

- Keys are case-sensitive, and unknown keys are ignored.
- A missing key or a nil value gives the type's zero value.
- A value of the wrong type is a protocol error.

A string can contain any bytes. Bytes that are not valid UTF-8 are decoded as surrogate escapes, and are
encoded back unchanged.
"""

from collections.abc import Mapping
from typing import NoReturn

from gossip.errors import RemoteProtocolError

MAX_UINT64 = 2**64 - 1
Fields = Mapping[str, object]


def as_fields(message: object) -> Fields:
    """Return `message` as the fields of a struct. Nil gives a struct with no fields set.

    Raises:
        RemoteProtocolError: `message` is not a map, or one of its keys is not a string.
    """
    if message is None:
        return {}
    if not isinstance(message, dict):
        raise RemoteProtocolError(f"expected a map, got {type(message).__name__}")
    for key in message:
        if type(key) is not str:
            raise RemoteProtocolError(f"expected text as map key, got {type(key).__name__}")
    return message


def text(fields: Fields, key: str) -> str:
    """Return the field `key` as a string, or "" if it is missing."""
    value = fields.get(key)
    if type(value) is str:
        return value
    return "" if value is None else _type_error(key, "text", value)


def flag(fields: Fields, key: str) -> bool:
    """Return the field `key` as a boolean, or False if it is missing."""
    value = fields.get(key)
    if value is None:
        return False
    return value if isinstance(value, bool) else _type_error(key, "a boolean", value)


def number(fields: Fields, key: str, *, least: int = 0, most: int = MAX_UINT64) -> int:
    """Return the field `key` as an integer from `least` to `most`, or 0 if it is missing."""
    value = fields.get(key)
    if value is None:
        return 0
    if not isinstance(value, int) or isinstance(value, bool):
        return _type_error(key, "an integer", value)
    if not least <= value <= most:
        raise RemoteProtocolError(f"{key} is {value}: expected {least}..{most}")
    return value


def real(fields: Fields, key: str) -> float:
    """Return the field `key` as a float, or 0.0 if it is missing."""
    value = fields.get(key)
    return 0.0 if value is None else _as_float(key, value)


def reals(fields: Fields, key: str) -> tuple[float, ...]:
    """Return the field `key` as a tuple of floats, which is empty if the field is missing."""
    return tuple(_as_float(key, item) for item in items(fields, key))


def raw_bytes(fields: Fields, key: str) -> bytes:
    """Return the field `key` as bytes, or b"" if it is missing. A string is converted to its bytes."""
    value = fields.get(key)
    if value is None:
        return b""
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    return value if isinstance(value, bytes) else _type_error(key, "bytes", value)


def items(fields: Fields, key: str) -> list[object]:
    """Return the field `key` as a list, which is empty if the field is missing."""
    value = fields.get(key)
    if value is None:
        return []
    return value if isinstance(value, list) else _type_error(key, "a list", value)


def texts(fields: Fields, key: str) -> tuple[str, ...]:
    """Return the field `key` as a tuple of strings, which is empty if the field is missing."""
    return tuple(
        item if isinstance(item, str) else _type_error(key, "texts", item) for item in items(fields, key)
    )


def text_map(fields: Fields, key: str) -> dict[str, str]:
    """Return the field `key` as a dict of strings, which is empty if the field is missing."""
    entries = as_fields(fields.get(key))
    return {name: value if type(value) is str else text(entries, name) for name, value in entries.items()}


def _as_float(key: str, value: object) -> float:
    if isinstance(value, int | float) and not isinstance(value, bool):
        return float(value)
    return _type_error(key, "a number", value)


def _type_error(key: str, expected: str, value: object) -> NoReturn:
    raise RemoteProtocolError(f"{key} holds {type(value).__name__}: expected {expected}")
