"""De-duplicates user events and queries by Lamport time (Serf `serf.go`, eventBuffer and queryBuffer).

Gossip delivers each message many times. To recognize duplicates, a ring buffer stores the items seen at each
recent Lamport time, in slot `time % size`. An item that is too old for the ring is treated as a duplicate.
"""

from collections.abc import Iterator
from operator import itemgetter
from typing import Generic, TypeVar

from gossip.errors import RemoteProtocolError

T = TypeVar("T")


class RecentTimes(Generic[T]):
    """The items seen at each of the last `size` Lamport times.

    The buffer holds at most `capacity` items and `capacity_bytes` bytes in total. There is no limit per
    Lamport time, because members that start together all send their first events with the same time.
    """

    __slots__ = ("_capacity", "_capacity_bytes", "_count", "_ring", "_size", "minimum", "size_bytes")

    def __init__(self, size: int, capacity: int, capacity_bytes: int) -> None:
        self._size = size
        self._capacity = capacity
        self._capacity_bytes = capacity_bytes
        self._count = 0
        self.size_bytes = 0  # total size of all items
        # Maps slot -> (Lamport time, {item: size}), with items in order of arrival. This is a dict rather
        # than a list because most clusters use only a few slots.
        self._ring: dict[int, tuple[int, dict[T, int]]] = {}
        self.minimum = 0  # earlier times are ignored: they predate this run, or were evicted

    def add_if_new(self, time: int, thing: T, clock: int, size: int = 0) -> bool:
        """Record that `thing` was seen at Lamport time `time`; return whether it is new.

        `clock` is the current value of the Lamport clock. `size` counts towards `capacity_bytes`. If the
        buffer is full, the items with the oldest times are evicted.

        Raises:
            RemoteProtocolError: the buffer is full, and evicting the items older than `time` would not make
                enough room; nothing was recorded.
        """
        if self.is_known(time, thing, clock):
            return False
        self._make_room(time, size)
        self._ring.setdefault(time % self._size, (time, {}))[1][thing] = size
        self._count += 1
        self.size_bytes += size
        return True

    def is_known(self, time: int, thing: T, clock: int) -> bool:
        """Return whether `thing` was already seen at `time`, or is too old to be tracked."""
        if time < self.minimum or time < clock - self._size:
            return True
        known, things = self._ring.get(time % self._size, (time, {}))
        return known == time and thing in things

    def __len__(self) -> int:
        """Return the number of items."""
        return self._count

    def __iter__(self) -> Iterator[tuple[int, list[T]]]:
        """Iterate over (Lamport time, items) pairs in slot order."""
        for slot in sorted(self._ring):
            time, things = self._ring[slot]
            yield time, list(things)

    def _make_room(self, time: int, size: int) -> None:
        """Evict items until a new item with this `time` and `size` fits.

        Clears the ring slot for `time` if it holds a different time, then evicts the oldest times. If that
        cannot make enough room, raises RemoteProtocolError without evicting anything.
        """
        slot = time % self._size
        known, things = self._ring.get(slot, (time, {}))
        to_evict = [] if known == time else [slot]  # the slot holds a time from the ring's previous lap
        count, size_bytes = self._count, self.size_bytes + size
        if to_evict:
            count, size_bytes = count - len(things), size_bytes - sum(things.values())
        minimum = self.minimum
        if count >= self._capacity or size_bytes > self._capacity_bytes:
            for known, things in sorted(self._ring.values(), key=itemgetter(0)):
                if known >= time or (count < self._capacity and size_bytes <= self._capacity_bytes):
                    break
                if known % self._size != slot:
                    to_evict.append(known % self._size)
                    count, size_bytes = count - len(things), size_bytes - sum(things.values())
                minimum = known + 1  # otherwise the evicted items would be accepted as new again
            if count >= self._capacity or size_bytes > self._capacity_bytes:
                raise RemoteProtocolError(
                    f"message of lamport time {time} dropped: the buffer is full "
                    f"({count} messages from that time or later)"
                )
        for each in to_evict:
            self._evict(each)
        self.minimum = minimum

    def _evict(self, slot: int) -> None:
        _, things = self._ring.pop(slot)
        self._count -= len(things)
        self.size_bytes -= sum(things.values())
