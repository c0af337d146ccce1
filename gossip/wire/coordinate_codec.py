"""Encodes and decodes network coordinates, which are the payload of acks to direct pings.

The format is a version byte followed by a msgpack map (Serf `ping_delegate.go`; docs/protocol 5.9). An
implausible coordinate is rejected, because every member that receives a coordinate adjusts its own coordinate
towards it.
"""

from math import hypot
from typing import Annotated

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.wire.msgpack_compat import as_list, kind_of
from gossip.wire.schema import Layout, Wire, WireType

DIMENSIONS = 8
"""The number of dimensions of the Euclidean vector. Serf rejects any other number."""
MAX_ERROR = 1.5
"""The largest error estimate, which a member has before its first measurement."""
MAX_EXTENT = 10.0
"""The limit, in seconds, for a coordinate's distance from the origin, its height and its adjustment.

Real coordinates stay within this limit, because round trips above 10 s are ignored and all members are
constantly pulled towards the origin.
"""
PING_VERSION = b"\x01"


def _as_float(value: object, key: bytes) -> float:
    if isinstance(value, float):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return float(value)  # cannot overflow: msgpack integers have at most 64 bits
    raise RemoteProtocolError(f"{key.decode()} is {kind_of(value)}, expected a number")


def _read_vector(value: object, key: bytes) -> tuple[float, ...]:
    return tuple([part if type(part) is float else _as_float(part, key) for part in as_list(value, key)])


_FLOAT = WireType(lambda value, key: 0.0 if value is None else _as_float(value, key))


class Coordinate(Struct, frozen=True, gc=False):
    """A member's Vivaldi coordinate. The distance between two coordinates estimates their round-trip time.

    `vec` is the Euclidean vector. `height` models the delay of the member's own access link. `adjustment` is
    a correction derived from recent measurements. These three are in seconds. `error` is the uncertainty,
    from 0 (certain) to 1.5 (no measurements yet).
    """

    vec: Annotated[tuple[float, ...], Wire("Vec", WireType(_read_vector))]
    error: Annotated[float, Wire("Error", _FLOAT)]
    adjustment: Annotated[float, Wire("Adjustment", _FLOAT)]
    height: Annotated[float, Wire("Height", _FLOAT)]

    @property
    def is_possible(self) -> bool:
        """Whether the coordinate is within the range that a correctly working member can reach."""
        # NaN fails every comparison. hypot() is used because a sum of squares could overflow.
        return (
            len(self.vec) == DIMENSIONS
            and 0.0 <= self.error <= MAX_ERROR
            and 0.0 <= self.height <= MAX_EXTENT
            and abs(self.adjustment) <= MAX_EXTENT
            and hypot(*self.vec) <= MAX_EXTENT
        )


_COORDINATE = Layout(Coordinate)


def encode_coordinate(coordinate: Coordinate) -> bytes:
    """Encode `coordinate` as the payload of an ack. The result has 130 bytes."""
    return PING_VERSION + _COORDINATE.pack(coordinate)


def decode_coordinate(payload: bytes) -> Coordinate:
    """Decode the coordinate in the payload of an ack.

    Raises:
        RemoteProtocolError: the payload has an unknown version or is malformed, or the coordinate is out of
            range.
    """
    if payload[:1] != PING_VERSION:
        raise RemoteProtocolError(f"ack payload of version {payload[:1].hex() or 'missing'}: expected 01")
    coordinate = _COORDINATE.decode(payload)
    if not coordinate.is_possible:
        raise RemoteProtocolError(
            f"coordinate with {len(coordinate.vec)} dimensions, error {coordinate.error:.3g}, height "
            f"{coordinate.height:.3g} s: expected {DIMENSIONS} dimensions, an error of at most {MAX_ERROR}, "
            f"and at most {MAX_EXTENT:g} s from the origin"
        )
    return coordinate
