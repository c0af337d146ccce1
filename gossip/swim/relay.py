"""Tracks the pings that this node sends as a relay for the indirect probes of other members.

See SWIM section 3.1, and Lifeguard section 4.1 for nacks.
"""

from msgspec import Struct

from gossip.wire.address import Address


class Relay(Struct, frozen=True, gc=False):
    """An indirect ping request: who sent it, with which sequence number, and whether to send a nack."""

    requester: Address
    seq: int
    wants_nack: bool


class Relays(Struct, eq=False):
    """The relayed pings in flight, by this node's sequence number. At most `limit` are kept."""

    _limit: int
    _by_seq: dict[int, Relay] = {}

    def __len__(self) -> int:
        """Return how many pings are in flight."""
        return len(self._by_seq)

    @property
    def is_full(self) -> bool:
        """Whether new requests must be dropped. Their senders then consider this node unreachable."""
        return len(self._by_seq) >= self._limit

    def add(self, seq: int, relay: Relay) -> None:
        """Record that this node sent the ping `seq` for the request `relay`."""
        self._by_seq[seq] = relay

    def pop(self, seq: int) -> Relay | None:
        """Remove and return the request for which the ping `seq` was sent, or None if there is none."""
        return self._by_seq.pop(seq, None)
