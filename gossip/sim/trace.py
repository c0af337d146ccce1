"""The trace of a run: a hash of everything that happened, and the most recent entries for reports.

Two runs with the same hash are identical. The hash covers the following, each with its exact time:

- every packet (sender, receiver and number of messages),
- every other effect of a node, with all its fields,
- every command and fault.

The hash does not cover the bytes of packets. A run with wire encoding therefore has the same hash as a run
without it, unless packet sizes matter because a link limits the bandwidth or the datagram size.
"""

from collections import deque
from functools import lru_cache
from hashlib import blake2b
from struct import Struct as Layout

import msgspec

from gossip.serf.effects import Effect
from gossip.serf.members import SerfMember

TAIL_ENTRIES = 200
"""Number of recent entries kept for a failure report. The complete trace is only kept on request."""

HASH_BYTES = 16

_PACKET = Layout("<dIIH").pack
_TIME = Layout("<d").pack


def _row_of(member: object) -> tuple[object, ...]:
    """Convert a member to plain values for hashing. No other field of an effect needs converting."""
    assert isinstance(member, SerfMember)
    return member.alive, member.status, member.status_ltime, member.is_hearsay


_encode = msgspec.msgpack.Encoder(enc_hook=_row_of).encode


@lru_cache(maxsize=1)  # a push/pull causes many effects of one kind
def _heading(at: float, who: str, kind: type) -> bytes:
    return _TIME(at) + f"{who} {kind.__name__} ".encode()


class TraceEntry(msgspec.Struct, frozen=True, gc=False):
    """One entry of the trace: an effect of a node, or the description of a command or fault."""

    at: float  # simulated time in seconds
    who: str
    what: Effect | str


class Trace:
    """Records a run. With `keep`, all entries are retained instead of only the most recent ones."""

    __slots__ = ("_hash", "entries")

    def __init__(self, *, keep: bool = False) -> None:
        self._hash = blake2b(digest_size=HASH_BYTES)
        self.entries: deque[TraceEntry] = deque(maxlen=None if keep else TAIL_ENTRIES)

    def packet(self, at: float, source: int, target: int, messages: int) -> None:
        """Record the arrival of a packet. `source` and `target` are host numbers."""
        self._hash.update(_PACKET(at, source, target, messages))

    def effect(self, at: float, who: str, effect: Effect) -> None:
        """Record an effect of the node `who`."""
        self._hash.update(_heading(at, who, type(effect)) + _encode(effect))
        self.entries.append(TraceEntry(at, who, effect))

    def note(self, at: float, who: str, what: str) -> None:
        """Record a command or fault that affects the host `who`."""
        self._hash.update(_TIME(at) + f"{who} {what}\n".encode())
        self.entries.append(TraceEntry(at, who, what))

    def digest(self) -> str:
        """Return the hash of everything recorded so far, in hexadecimal."""
        return self._hash.hexdigest()
