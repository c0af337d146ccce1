"""The bodies of the ``get-coordinate`` command (docs/protocol 6.3)."""

from typing import Annotated, Self

from gossip.ipc.fields import Fields, as_fields, flag
from gossip.ipc.schema import FLAG, REAL, REALS, TEXT, Body, IpcField


class GetCoordinate(Body):
    """A request for the network coordinate of the member `node`."""

    node: Annotated[str, IpcField("Node", TEXT)]


class FoundCoordinate(Body):
    """The response to ``get-coordinate``.

    If `is_known` is False, all values are zero. All values except `error` are in seconds.
    """

    is_known: Annotated[bool, IpcField("Ok", FLAG)]
    vec: Annotated[tuple[float, ...], IpcField("Vec", REALS)] = ()
    error: Annotated[float, IpcField("Error", REAL)] = 0.0
    adjustment: Annotated[float, IpcField("Adjustment", REAL)] = 0.0
    height: Annotated[float, IpcField("Height", REAL)] = 0.0

    @classmethod
    def from_fields(cls, fields: Fields) -> Self:
        """Build the body from a decoded map, in which every field except `Ok` is nested under `Coord`."""
        return super().from_fields({**as_fields(fields.get("Coord")), "Ok": flag(fields, "Ok")})

    def to_fields(self) -> Fields:
        """Return the body as a map for encoding."""
        coordinate = dict(super().to_fields())
        is_known = coordinate.pop("Ok")
        return {"Coord": coordinate, "Ok": is_known}
