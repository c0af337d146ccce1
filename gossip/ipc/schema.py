"""A declarative codec that converts IPC bodies to and from maps (docs/protocol 6.3).

Each body is declared once, as a subclass of `Body`. Each field is annotated with its key and its type in the
map:

    seq: Annotated[int, Wire("Stop", U64)]

`gossip.wire.schema` does the same for messages between members. It is not reused here because it needs
msgspec, which is too slow to import for a command that must finish within milliseconds.
"""

from collections import namedtuple
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple, Self, dataclass_transform

from gossip.ipc.fields import (
    MAX_UINT64,
    Fields,
    as_fields,
    flag,
    items,
    number,
    raw_bytes,
    real,
    reals,
    text,
    text_map,
    texts,
)
from gossip.text.host_port import MAX_PORT


class IpcType(NamedTuple):
    """How to read a field from a map, and how to convert its value for msgpack if that is necessary."""

    read: Callable[[Fields, str], object]
    write: Callable[[Any], object] | None = None
    is_optional: bool = False  # the key is left out if the value is zero


class IpcField(NamedTuple):
    """A field's key and type in the map."""

    key: str
    type: IpcType


@dataclass_transform(frozen_default=True)
class _BodyMeta(type):
    """A metaclass that turns each `Body` subclass into a named tuple.

    `typing.NamedTuple` cannot be used, because its classes cannot inherit the methods of `Body`.
    """

    def __new__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any]) -> type:
        """Create the class, with a named tuple of its annotated fields as a base class."""
        # From Python 3.14 on, annotations are not in the namespace. Create a temporary class to get them.
        hints = type(name, (), dict(namespace)).__annotations__
        if bases:
            defaults = [namespace.pop(field) for field in hints if field in namespace]
            bases = (namedtuple(name, hints, defaults=defaults), *bases)
        return super().__new__(cls, name, bases, {"__slots__": (), **namespace})


class Body(metaclass=_BodyMeta):
    """Base class of all IPC bodies. Bodies are tuples, so they are equal if their field values are equal."""

    if TYPE_CHECKING:  # methods that the named tuple provides at run time

        def __getitem__(self, index: int) -> object: ...
        def _replace(self, **changes: object) -> Self: ...

    @classmethod
    def from_fields(cls, fields: Fields) -> Self:
        """Build the body from a decoded map. Missing fields get their zero value.

        Raises:
            RemoteProtocolError: a field has the wrong type or range.
        """
        values = [read(fields, key) for key, read in _layout(cls).readers]
        return tuple.__new__(cls, values)  # type: ignore[type-var]  # cls is a tuple subclass

    def to_fields(self) -> Fields:
        """Return the body as a map for encoding."""
        layout = _layout(type(self))
        fields = {key: write(self[index]) if write else self[index] for key, index, write in layout.writers}
        for key in layout.optional_keys:
            if not fields[key]:
                del fields[key]
        return fields


class _Layout(NamedTuple):
    """The readers and writers of a body's fields, precomputed from its declaration for speed."""

    readers: tuple[tuple[str, Callable[[Fields, str], object]], ...]
    writers: tuple[tuple[str, int, Callable[[Any], object] | None], ...]
    """The key, tuple index and conversion of each field, sorted by key in ASCII order as Serf sends them."""
    optional_keys: tuple[str, ...]


@cache
def _layout(kind: type[Body]) -> _Layout:
    wires: list[IpcField] = [hint.__metadata__[0] for hint in kind.__annotations__.values()]
    return _Layout(
        tuple((wire.key, wire.type.read) for wire in wires),
        tuple(sorted((wire.key, index, wire.type.write) for index, wire in enumerate(wires))),
        tuple(wire.key for wire in wires if wire.type.is_optional),
    )


def integer(least: int, most: int) -> IpcType:
    """Return the wire type for integers from `least` to `most`."""

    def read(fields: Fields, key: str) -> int:
        value = fields.get(key)
        if type(value) is int and least <= value <= most:
            return value
        return number(fields, key, least=least, most=most)

    return IpcType(read)


def nested(kind: type[Body]) -> IpcType:
    """Return the wire type for a body of class `kind` that is nested in another body."""
    return IpcType(lambda fields, key: kind.from_fields(as_fields(fields.get(key))), Body.to_fields)


def nullable(inner: IpcType) -> IpcType:
    """Return a variant of the wire type `inner` that reads nil as None instead of as the zero value."""
    read, write = inner.read, inner.write

    def read_nullable(fields: Fields, key: str) -> object:
        return None if fields.get(key) is None else read(fields, key)

    if write is None:
        return IpcType(read_nullable)
    return IpcType(read_nullable, lambda value: None if value is None else write(value))


def listed(kind: type[Body]) -> IpcType:
    """Return the wire type for a list of bodies of class `kind`."""
    return IpcType(
        lambda fields, key: tuple([kind.from_fields(as_fields(item)) for item in items(fields, key)]),
        lambda bodies: [body.to_fields() for body in bodies],
    )


def _nil_if_empty(value: object) -> object:
    return value or None


def _list_or_nil(value: tuple[object, ...]) -> object:
    return list(value) or None


TEXT = IpcType(text)
FLAG = IpcType(flag)
EXTRA_FLAG = IpcType(flag, is_optional=True)
"""A flag that Serf does not have. While it is false, the body is exactly the one that Serf sends."""
REAL = IpcType(real)
BYTES = IpcType(raw_bytes)
PAYLOAD = IpcType(raw_bytes, _nil_if_empty)
"""Bytes that are written as nil if they are empty, as Go does."""
TEXTS = IpcType(texts, list)
TEXTS_OR_NIL = IpcType(texts, _list_or_nil)
REALS = IpcType(reals, _list_or_nil)
TAGS = IpcType(text_map, dict)
U8 = integer(0, 2**8 - 1)
PORT = integer(0, MAX_PORT)
U64 = integer(0, MAX_UINT64)
