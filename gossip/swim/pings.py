"""Builds this node's pings, with unpredictable sequence numbers (docs/protocol 1.4).

Because the sequence number cannot be guessed, a matching ack proves that its sender received the ping. The
source address of an ack proves nothing, because a member with several addresses can reply from any of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from gossip.wire.codec import encode
from gossip.wire.messages import MAX_U32, IndirectPing, Ping

if TYPE_CHECKING:
    from random import Random

    from gossip.swim.member import Member


class Pings(Struct, eq=False):
    """Builds the pings that the local member `me` sends."""

    _me: Member
    _rng: Random

    def new_seq(self) -> int:
        """Return a random sequence number from 1 to 2^32 - 1."""
        return int(self._rng.random() * MAX_U32) + 1

    def new(self, name: str) -> Ping:
        """Return a ping for the member `name`, with a new sequence number."""
        return self._ping(self.new_seq(), name)

    def direct(self, seq: int, name: str) -> bytes:
        """Return an encoded ping for the member `name`. Other members do not ack it."""
        return encode(self._ping(seq, name))

    def indirect(self, seq: int, target: Member, *, nack: bool) -> bytes:
        """Return an encoded request for a relay to ping `target`.

        With `nack`, the relay is asked to send a nack if the target does not respond.
        """
        me, to = self._me.alive, target.alive
        return encode(IndirectPing(seq, to.addr, to.port, to.node, nack, me.addr, me.port, me.node))

    def _ping(self, seq: int, name: str) -> Ping:
        me = self._me.alive
        return Ping(seq, name, me.addr, me.port, me.node)
