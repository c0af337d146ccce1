"""The transmit-limited broadcast queue (SWIM section 4.1, memberlist `queue.go`).

Each broadcast is sent a limited number of times and is then dropped. The limit grows with the logarithm of
the cluster size.

When a packet is filled, the broadcasts that have been sent least often are chosen first. Among those, the
longest broadcast that still fits is preferred, and then the newest. To make this choice cheap, the queue
groups broadcasts into *tiers* by transmission count, and within each tier by length.

A broadcast can have a *key*, usually a member's name. It then replaces any queued broadcast with the same
key. It can also have a *token*, a number that the queue reports once the broadcast has been sent often
enough. Messages are queued as the bytes that were received, and are never encoded again.
"""

from bisect import bisect_left
from dataclasses import dataclass, field
from operator import attrgetter

from gossip.wire.address import Address
from gossip.wire.packet import MAX_PARTS_SENT

COMPOUND_HEADER_BYTES = 2
COMPOUND_ENTRY_BYTES = 2
"""The overhead of each message in a compound packet: the two bytes that hold its length."""


def packed_size(parts: list[bytes]) -> int:
    """Return the bytes that the messages `parts` take in a compound packet."""
    return sum(map(len, parts)) + COMPOUND_ENTRY_BYTES * len(parts)


class Broadcast:
    """An encoded message that is being gossiped to all members."""

    __slots__ = ("data", "key", "serial", "token", "transmits")

    def __init__(self, key: str | Address | None, data: bytes, token: int, serial: int) -> None:
        self.key = key
        self.data = data
        self.token = token  # 0 if no caller is waiting, or if the token has already been reported
        self.serial = serial  # newer broadcasts have greater numbers
        self.transmits = 0


class Backlog:
    """The totals of all broadcast queues of one node, which the node checks after every input."""

    __slots__ = ("has_timer", "queued", "unsent")

    def __init__(self) -> None:
        self.queued = 0
        self.unsent = 0  # queued broadcasts that have never been sent
        self.has_timer = False  # whether the gossip timer is armed


Tier = dict[int, list[Broadcast]]
"""The broadcasts that have been sent equally often, grouped by length. Each list is ordered oldest first."""

_data, _serial = attrgetter("data"), attrgetter("serial")


@dataclass(slots=True, eq=False, repr=False)
class BroadcastQueue:
    """A queue of broadcasts, grouped into tiers by how often they have been sent.

    When a broadcast has been sent often enough or is dropped, its token is appended to the `finished` list.
    The owner of the queue must drain that list.
    """

    _max_depth: int
    _longest: int  # length of the longest broadcast that fits into a packet
    _finished: list[int]
    _backlog: Backlog
    tiers: list[Tier] = field(default_factory=list)
    dropped: int = 0  # broadcasts dropped because the queue was full
    _first: int = 0  # the tiers before this one are empty
    _by_key: dict[str | Address, Broadcast] = field(default_factory=dict)
    _size: int = 0
    _serial: int = 0

    def __len__(self) -> int:
        """Return the number of broadcasts still to be sent."""
        return self._size

    @property
    def has_unsent(self) -> bool:
        """Whether a queued broadcast has never been sent."""
        return self._size > 0 and bool(self.tiers[0])

    def unsent_keys(self) -> list[str | Address | None]:
        """Return the keys of the broadcasts that have never been sent."""
        if not self.has_unsent:
            return []
        return [broadcast.key for stack in self.tiers[0].values() for broadcast in stack]

    def enqueue(self, data: bytes, *, key: str | Address | None = None, token: int = 0) -> None:
        """Queue `data`, replacing any broadcast that is queued under `key`.

        If the queue already holds `max_depth` broadcasts, the one that has been sent most often is dropped. A
        broadcast that is too long for any packet is finished immediately, because it would otherwise stay
        queued forever.
        """
        if key is not None and key in self._by_key:
            self._drop(self._by_key[key])
        self._serial += 1
        broadcast = Broadcast(key, data, token, self._serial)
        if len(data) > self._longest:
            self._finish(broadcast)
            return
        if self._size >= self._max_depth:
            self._drop(self._most_transmitted())
            self.dropped += 1
        if key is not None:
            self._by_key[key] = broadcast
        self._first = 0
        self._size += 1
        self._backlog.queued += 1
        self._backlog.unsent += 1
        if not self.tiers:
            self.tiers.append({})
        self.tiers[0].setdefault(len(data), []).append(broadcast)

    def discard(self, key: object) -> None:
        """Drop the broadcast that is queued under `key`, if any, and report it as finished."""
        if key in self._by_key:
            self._drop(self._by_key[key])

    def take(
        self, budget: int, limit: int, room: int = MAX_PARTS_SENT, known: int | None = None
    ) -> list[bytes]:
        """Return the broadcasts for one packet: at most `room` of them, in at most `budget` bytes.

        Each broadcast costs its length plus `COMPOUND_ENTRY_BYTES`, and counts as transmitted once more. Its
        token is reported after `known` transmissions. It leaves the queue after `limit` transmissions.
        """
        if not self._size:
            return []
        while not self.tiers[self._first]:
            self._first += 1
        parts: list[bytes] = []
        # Groups of broadcasts with equal length and transmission count, each ordered oldest first.
        taken: list[list[Broadcast]] = []
        for index in range(self._first, len(self.tiers)):
            if not (tier := self.tiers[index]):
                continue
            for length in sorted(tier)[::-1]:
                stack = tier[length]
                cost = length + COMPOUND_ENTRY_BYTES
                if len(stack) <= room and len(stack) * cost <= budget:
                    group = tier.pop(length)
                elif (count := min(room, budget // cost)) > 0:
                    group = stack[-count:]
                    del stack[-count:]
                else:
                    continue
                budget -= len(group) * cost
                room -= len(group)
                taken.append(group)
                parts += map(_data, group[::-1])
            if len(parts) == self._size:
                break
        # Move broadcasts to their next tier only after the loop above, so that none is taken twice.
        for group in taken:
            self._count_transmission(group, limit, limit if known is None else known)
        return parts

    def _count_transmission(self, group: list[Broadcast], limit: int, known: int) -> None:
        transmits = group[0].transmits + 1
        if transmits == 1:
            self._backlog.unsent -= len(group)
        if transmits >= limit:
            self._backlog.queued -= len(group)
            self._size -= len(group)
            for broadcast in reversed(group):
                self._finish(broadcast)
            return
        for broadcast in group:
            broadcast.transmits = transmits
            if broadcast.token and transmits >= known:
                self._report(broadcast)
        self._insert(group)

    def _insert(self, group: list[Broadcast]) -> None:
        """Insert `group` into its tier.

        The broadcasts must have the same length and transmission count, and be ordered oldest first.
        """
        transmits, length = group[0].transmits, len(group[0].data)
        while len(self.tiers) <= transmits:
            self.tiers.append({})
        tier = self.tiers[transmits]
        stack = tier.setdefault(length, group)
        if stack is group:
            return
        if group[0].serial > stack[-1].serial:
            stack += group
        else:  # the stack can hold a broadcast for each member, so sort only the part that `group` overlaps
            start = bisect_left(stack, group[0].serial, key=_serial)
            end = bisect_left(stack, group[-1].serial, start, key=_serial)
            stack[start:end] = sorted(stack[start:end] + group, key=_serial)

    def _drop(self, broadcast: Broadcast) -> None:
        tier = self.tiers[broadcast.transmits]
        stack = tier[len(broadcast.data)]
        del stack[bisect_left(stack, broadcast.serial, key=_serial)]
        if not stack:
            del tier[len(broadcast.data)]
        self._size -= 1
        self._backlog.queued -= 1
        if broadcast.transmits == 0:
            self._backlog.unsent -= 1
        self._finish(broadcast)

    def _finish(self, broadcast: Broadcast) -> None:
        if broadcast.key is not None and self._by_key.get(broadcast.key) is broadcast:
            del self._by_key[broadcast.key]
        if broadcast.token:
            self._report(broadcast)

    def _report(self, broadcast: Broadcast) -> None:
        self._finished.append(broadcast.token)
        broadcast.token = 0

    def _most_transmitted(self) -> Broadcast:
        """Return the broadcast to drop first: the most transmitted, then the shortest, then the oldest."""
        tier = next(filter(None, reversed(self.tiers)))
        return tier[min(tier)][0]
