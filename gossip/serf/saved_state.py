"""The state that is persisted across restarts: clocks and peers (Serf `snapshot.go`; docs/protocol 5.13).

`SerfNode` only accepts and returns this value. The agent writes it to a file and reads it back.
"""

from msgspec import Struct

from gossip.wire.address import Address


class KnownPeer(Struct, frozen=True, gc=False):
    """Another member's name and last known address."""

    name: str
    address: Address


class SavedState(Struct, frozen=True, gc=False, kw_only=True):
    """The state that is persisted across restarts. The default values describe a first start."""

    member_time: int = 0
    """The last Lamport time of an intent that was sent or witnessed, or 0 (``clock`` in a snapshot file)."""
    event_time: int = 0
    """The last Lamport time of a user event (``event-clock``). Events up to this time are not redelivered."""
    query_time: int = 0
    """The last Lamport time of a query (``query-clock``). Queries up to this time are not redelivered."""
    peers: tuple[KnownPeer, ...] = ()
    """The other members that were alive. They are contacted first. Members that left are not included."""
    failed: tuple[KnownPeer, ...] = ()
    """The members that had failed, or that the node had not heard from since an earlier restart."""


FIRST_START = SavedState()
"""The state of a node that has never run before."""
