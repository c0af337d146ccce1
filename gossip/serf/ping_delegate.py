"""Exchanges network coordinates in the acks to pings (Serf `ping_delegate.go`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.serf.coordinate import MAX_RTT, CoordinateClient, median_rtt
from gossip.wire.coordinate_codec import decode_coordinate, encode_coordinate

if TYPE_CHECKING:
    from random import Random

    from gossip.serf.roster import Roster
    from gossip.wire.coordinate_codec import Coordinate


class CoordinatePings:
    """Maintains this node's coordinate, and stores each peer's coordinate in its `SerfMember`."""

    __slots__ = ("_client", "_me", "_payload", "_roster")

    def __init__(self, me: str, roster: Roster, rng: Random) -> None:
        self._me = me
        self._roster = roster
        self._client = CoordinateClient(rng)
        self._payload = b""  # cache of the encoded coordinate; empty when out of date

    @property
    def resets(self) -> int:
        """How many times this node's coordinate became invalid and was reset to the origin."""
        return self._client.resets

    def ack_payload(self) -> bytes:
        """Return this node's encoded coordinate. The encoding is cached until the coordinate changes."""
        if not self._payload:
            self._payload = encode_coordinate(self._client.coordinate)
        return self._payload

    def ping_completed(self, name: str, rtt: float, payload: bytes) -> None:
        """Update the coordinates from an ack that the member `name` sent `rtt` seconds after our ping.

        Raises:
            RemoteProtocolError: `payload` is not a valid coordinate; nothing changed.
        """
        member = self._roster.members.get(name)
        if member is None or not 0.0 <= rtt <= MAX_RTT:
            return  # the member was pruned while leaving, or the RTT is not a usable sample
        coordinate = decode_coordinate(payload)
        member.rtts, median = median_rtt(member.rtts, rtt)
        member.coordinate = coordinate
        self._client.update(coordinate, median)
        self._payload = b""

    def coordinate(self, name: str) -> Coordinate | None:
        """Return the coordinate of this node or another member, or None if it is not known."""
        if name == self._me:
            return self._client.coordinate
        member = self._roster.members.get(name)
        return member.coordinate if member is not None else None
