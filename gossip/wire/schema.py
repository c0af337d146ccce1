"""A declarative codec that generates the encoder and decoder of each wire message.

Each message is declared once, as a Struct in `messages` or `serf_messages`. The fields are listed in the
order in which Go declares them. Each field is annotated with its name and type on the wire:

    seq: Annotated[int, Wire("SeqNo", U32)]

The class attribute `TYPE` gives the type byte that precedes the message.

A `Layout` is built from such a declaration. It writes the fields in ASCII order, which reproduces Go's output
byte for byte. It reads them by the rules in `msgpack_compat`. See docs/protocol 0.1 and 0.2.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Annotated, Any, Generic, TypeVar, get_args, get_origin

from msgspec import Struct

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.wire.address import ADDRESS_LENGTHS
from gossip.wire.msgpack_compat import Fields, as_bool, as_bytes, as_int, as_text, pack_struct, unpack_struct

VERSION_BYTES = 6
"""The length of a member's version field: pmin, pmax, pcur, dmin, dmax and dcur.

memberlist 0.2.2 panics if it receives a shorter field that is not empty.
"""

M = TypeVar("M", bound=Struct)


class WireType(Struct, frozen=True):
    """How to read and write the value of a field.

    `read` receives the unpacked value, which is None if the field is missing or nil. It also receives the
    field's name, for error messages. `write` converts the value to something that msgpack can pack, and is
    None if no conversion is needed.
    """

    read: Callable[[object, bytes], object]
    write: Callable[[Any], object] | None = None
    omit_empty: bool = False


class Wire(Struct, frozen=True):
    """A field's name and type on the wire."""

    name: str
    type: WireType


def uint(highest: int) -> WireType:
    """Return the wire type for unsigned integers up to `highest`."""

    def read(value: object, key: bytes) -> int:
        if type(value) is int and 0 <= value <= highest:
            return value
        return as_int(value, key, 0, highest)

    return WireType(read)


def _read_text(value: object, key: bytes) -> str:
    if type(value) is bytes:
        return value.decode("utf-8", "surrogateescape")
    return "" if value is None else as_text(value, key)


def _read_bytes(value: object, key: bytes) -> bytes:
    if type(value) is bytes:
        return value
    return as_bytes(value, key) or b""


def _read_i64(value: object, key: bytes) -> int:
    return as_int(value, key, -(2**63), 2**63 - 1)


def _read_address(value: object, key: bytes) -> bytes:
    addr = as_bytes(value, key) or b""
    if len(addr) not in ADDRESS_LENGTHS:
        raise RemoteProtocolError(f"{key.decode()} has {len(addr)} bytes, expected 4 or 16")
    return addr


def _read_source_address(value: object, key: bytes) -> bytes:
    return _read_address(value, key) if value else b""


def _read_versions(value: object, key: bytes) -> bytes:
    versions = as_bytes(value, key) or b""
    if 0 < len(versions) < VERSION_BYTES:
        raise RemoteProtocolError(
            f"{key.decode()} has {len(versions)} bytes, expected {VERSION_BYTES} or none"
        )
    return versions[:VERSION_BYTES]


def _read_any_versions(value: object, key: bytes) -> bytes:
    return (as_bytes(value, key) or b"")[:VERSION_BYTES]


def _write_versions(versions: bytes) -> bytes:
    if 0 < len(versions) < VERSION_BYTES:
        raise LocalProtocolError(f"cannot send {len(versions)} version bytes: peers crash on fewer than six")
    return versions


def _nil_if_empty(value: object) -> object:
    return value or None


U8 = uint(2**8 - 1)
U16 = uint(2**16 - 1)
U32 = uint(2**32 - 1)
U64 = uint(2**64 - 1)
I64 = WireType(_read_i64)
BOOL = WireType(as_bool)
TEXT = WireType(_read_text)
BYTES = WireType(_read_bytes)
BYTES_OR_NIL = WireType(as_bytes)
"""Bytes, where nil (None) is distinct from empty."""
PAYLOAD = WireType(_read_bytes, _nil_if_empty)
"""Bytes that are written as nil if they are empty, as Go does."""
ADDRESS = WireType(_read_address)
"""An IP address of 4 or 16 raw bytes, kept in the form in which it was received."""
VERSIONS = WireType(_read_versions, _write_versions)
ANY_VERSIONS = WireType(_read_any_versions, _write_versions)
"""The versions in a push/pull entry. Any length is accepted here, and `read_node_state` checks it later."""
SOURCE_ADDRESS = WireType(_read_source_address, omit_empty=True)
SOURCE_PORT = WireType(U16.read, omit_empty=True)
SOURCE_NODE = WireType(TEXT.read, omit_empty=True)
"""The three `SOURCE_*` types describe the sender of a ping. Only they are omitted when empty."""


class Layout(Generic[M]):
    """The encoder and decoder for one message type.

    `pack`, `read` and `decode` are functions that are compiled from the declaration, in the way that
    `dataclasses` compiles its methods. Every packet passes through them, and a generic loop over the fields
    would take 1.5 times as long. Each function is compiled on first use, because an idle agent needs only a
    third of them.
    """

    def __init__(self, kind: type[M]) -> None:
        """Create the layout for the message class `kind`."""
        self._declared = _declared(kind)
        number: int | None = getattr(kind, "TYPE", None)
        self.kind = kind
        self.head = b"" if number is None else bytes((number,))
        self.order = tuple(wire.name.encode() for wire in self._declared.values())

    @cached_property
    def pack(self) -> Callable[[M], bytes]:
        """Encode a message as its type byte, if it has one, followed by a map.

        Raises:
            LocalProtocolError: a field has a value that must not be sent.
        """
        names: dict[str, Any] = {"HEAD": self.head, "EMPTY": {}, "pack_struct": pack_struct}
        items = []
        for name, wire in sorted(self._declared.items(), key=lambda item: item[1].name):
            value = f"message.{name}"
            if wire.type.write is not None:
                names[f"write_{name}"] = wire.type.write
                value = f"write_{name}({value})"
            item = f"{wire.name.encode()!r}: {value}"
            if wire.type.omit_empty:
                item = f"**({{{item}}} if {value} else EMPTY)"
            items.append(item)
        return self._compile("pack(message)", f"return HEAD + pack_struct({{{', '.join(items)}}})", names)

    @cached_property
    def read(self) -> Callable[[Fields], M]:
        """Build a message from unpacked fields.

        Raises:
            RemoteProtocolError: a field has the wrong type or range.
        """
        values, names = self._read_expressions()
        return self._compile("read(fields)", f"return Kind({values})", names)

    @cached_property
    def decode(self) -> Callable[[bytes], M]:
        """Decode a message from bytes that start with its type byte.

        Raises:
            RemoteProtocolError: the bytes are not a complete msgpack map, or a field has the wrong type or
                range.
        """
        values, names = self._read_expressions()
        names |= {"ORDER": self.order, "unpack_struct": unpack_struct}
        body = f"fields = unpack_struct(part[1:], ORDER); return Kind({values})"
        return self._compile("decode(part)", body, names)

    def _read_expressions(self) -> tuple[str, dict[str, Any]]:
        """Return the source code that reads all fields, and the namespace that this code needs."""
        names: dict[str, Any] = {"Kind": self.kind}
        reads = []
        for name, wire in self._declared.items():
            names[f"read_{name}"] = wire.type.read
            reads.append(f"read_{name}(fields.get({wire.name.encode()!r}), {wire.name.encode()!r})")
        return ", ".join(reads), names

    def _compile(self, head: str, body: str, names: dict[str, Any]) -> Callable[[Any], Any]:
        """Compile a function. Its source comes only from the message declarations, never from input."""
        code = compile(f"def {head}: {body}", f"<layout of {self.kind.__name__}>", "exec")
        exec(code, names)  # noqa: S102 - no input reaches this code
        function: Callable[[Any], Any] = names[head.partition("(")[0]]
        return function


def _declared(kind: type[Struct]) -> dict[str, Wire]:
    """Return the wire annotations of the fields of `kind`, in declaration order."""
    hints: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        # Read each class's own annotations. From Python 3.14 on, `vars` no longer shows them.
        hints |= getattr(base, "__annotations__", {})
    declared: dict[str, Wire] = {}
    for name in kind.__struct_fields__:
        assert get_origin(hints[name]) is Annotated, f"{kind.__name__}.{name} lacks a Wire annotation"
        declared[name] = next(extra for extra in get_args(hints[name]) if isinstance(extra, Wire))
    return declared
