"""Limits the number of open connections and the bytes they buffer, both in total and per source.

Each open connection occupies a slot. A connection is idle while it waits for its peer, and busy while the
agent works on it. When a limit is reached, the heaviest user loses a connection:

- If a source has reached its own connection limit, its longest-idle connection is closed.
- If all slots are taken, the source with the most connections loses its longest-idle one.
- If too many bytes are buffered in total, the connection that buffers the most is closed.

A new connection is rejected only if the source that would lose a connection has no idle one. So neither a
thousand idle connections nor a flood of half-sent messages can lock out other peers.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from itertools import chain
from math import inf

import trio
from msgspec import Struct, field

from gossip.errors import RemoteProtocolError


def source_of(host: str) -> str:
    """Return the key that `host` is limited under: its IPv4 address, or its IPv6 /64 prefix."""
    return ip_address(host).exploded[:19] if ":" in host else host


class ConnectionSlot(Struct, eq=False):
    """The slot of one connection.

    While the connection is idle, it may be evicted to make room for another.
    """

    source: str
    since: float | None  # when the connection became idle; None while it is busy
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    standing: int = 0  # eviction priority: connections with the lowest value are closed first
    held: int = 0  # bytes buffered for this connection
    is_open: bool = True


class ConnectionLimits:
    """Tracks the connections of one listener, and enforces the limits on them."""

    def __init__(
        self, most: int, most_per_source: int, *, most_bytes: int = 0, most_bytes_per_source: int = 0
    ) -> None:
        self.refused = 0  # new connections rejected because no slot could be freed
        self.evicted = 0  # connections closed to make room for others
        self.most = most
        self._most_per_source = most_per_source
        self._most_bytes = most_bytes
        self._most_bytes_per_source = most_bytes_per_source
        self._by_source: dict[str, list[ConnectionSlot]] = {}
        self._held: dict[str, int] = {}
        self._count = 0
        self.held = 0  # bytes buffered for all connections

    def __len__(self) -> int:
        """Return the number of occupied slots."""
        return self._count

    def take(self, source: str, now: float) -> ConnectionSlot | None:
        """Return a slot for a new connection from `source`, or None if no idle connection can be evicted."""
        if len(self._by_source.get(source, ())) >= self._most_per_source:
            has_room = self._evict(source)
        elif self._count >= self.most:
            has_room = self._evict(max(self._by_source, key=self._eviction_key))
        else:
            has_room = True
        if not has_room:
            self.refused += 1
            return None
        slot = ConnectionSlot(source, now)
        self._by_source.setdefault(source, []).append(slot)
        self._count += 1
        return slot

    def give_back(self, slot: ConnectionSlot) -> None:
        """Release a slot and its buffered bytes. Later calls to `hold` for this slot are ignored."""
        self.hold(slot, -slot.held)
        slot.is_open = False
        slots = self._by_source.get(slot.source, [])
        if slot in slots:
            slots.remove(slot)
            self._count -= 1
            if not slots:
                del self._by_source[slot.source]

    def hold(self, slot: ConnectionSlot, size: int) -> None:
        """Add `size` to the bytes buffered for a connection. A negative `size` releases bytes.

        If the total limit is exceeded, connections that buffer more than this one are evicted.

        Raises:
            RemoteProtocolError: the per-source limit is exceeded, or the total limit is exceeded and this
                connection buffers the most.
        """
        if not slot.is_open:
            return
        slot.held += size
        self.held += size
        source_total = self._held.pop(slot.source, 0) + size
        if source_total:
            self._held[slot.source] = source_total
        if size <= 0:
            return
        if source_total > self._most_bytes_per_source:
            raise RemoteProtocolError(f"{source_total} bytes in unfinished connections of one peer")
        while self.held > self._most_bytes:
            slots = chain.from_iterable(self._by_source.values())
            largest = max(slots, key=lambda each: each.held, default=slot)
            if largest is slot or not largest.held:
                raise RemoteProtocolError(f"{self.held} bytes in unfinished connections")
            self._close(largest)

    @contextmanager
    def occupied(self, slot: ConnectionSlot) -> Iterator[None]:
        """Run a connection's handler, then release its slot.

        If the slot is evicted, the handler is cancelled.
        """
        try:
            with slot.scope:
                yield
        finally:
            self.give_back(slot)

    def _eviction_key(self, source: str) -> tuple[int, float]:
        """Return a sort key for choosing which source to evict from: most connections, then longest idle."""
        slots = self._by_source[source]
        return len(slots), -min((each.since for each in slots if each.since is not None), default=inf)

    def _evict(self, source: str) -> bool:
        """Close the longest-idle connection of `source`; return False if it has no idle connection."""
        idle = [slot for slot in self._by_source[source] if slot.since is not None]
        if not idle:
            return False
        self._close(min(idle, key=lambda slot: (slot.standing, slot.since)))
        return True

    def _close(self, slot: ConnectionSlot) -> None:
        self.evicted += 1
        self.give_back(slot)
        slot.scope.cancel()
