"""Rate-limits incoming datagrams by the CPU time that each source uses.

Each source has a token bucket of CPU seconds, and each datagram is charged for the time it took to handle.
Cheap datagrams can therefore arrive often and expensive ones only rarely, regardless of the machine's speed
and load. When a source's bucket is empty, its datagrams are dropped without being decoded until the bucket
has refilled.

Each member has its own bucket, so a flood from other hosts does not affect its probes and acks. A source that
is not a member's address is an unknown peer. Unknown peers have one bucket per host, and also share a common
bucket.

To prevent amplification attacks, the bytes sent to unknown peers in reply to a datagram are limited to a
multiple of that datagram's size.

These limits are not part of the protocol. Without encryption a source address can be forged, and the limits
then apply to each forged address separately.
"""

from collections.abc import Callable, Sequence
from operator import itemgetter

from gossip.wire.address import Address
from gossip.wire.messages import MessageType

UNKNOWN_HOST_SHARE = 0.2
"""CPU seconds per second for all datagrams from one host that do not come from a member's address.

Members behind NAT also fall under this limit. It allows for about 2,000 of their datagrams per second.
"""
ALL_UNKNOWN_HOSTS_SHARE = 0.4
"""CPU seconds per second for all unknown peers combined."""
MEMBER_SHARE = 0.2
"""CPU seconds per second for each member's address. A probe and its ack take 0.0001 s."""
BURST = 0.1
"""Bucket size: the CPU seconds that a source may use at once after it has been idle."""
MAX_CHARGE = 0.02
"""Maximum CPU seconds charged for one datagram, so that a source does not pay for a garbage collection."""
MAX_SOURCES = 4096
"""Maximum number of buckets. At the limit, the least recently charged bucket is dropped, which resets it."""
MAX_REQUESTS = 4
"""Maximum number of pings and indirect pings handled per datagram. A well-behaved member sends one."""
MAX_REPLY_RATIO = 3
"""Maximum bytes sent to unknown peers in reply to a datagram, per byte of that datagram."""
MEMBER_RELAYS_PER_SECOND = 200.0
"""Indirect pings per second for all members combined. A member requests one when its ping times out."""
UNKNOWN_PEER_RELAYS_PER_SECOND = 20.0
"""Indirect pings per second for all unknown peers combined."""

REQUESTS = frozenset((MessageType.PING, MessageType.INDIRECT_PING))
_first_byte = itemgetter(0)


class TokenBucket:
    """A token bucket that refills at `rate` units per second, up to `most`. A single use may overdraw it."""

    __slots__ = ("_at", "_left", "_most", "_rate")

    def __init__(self, rate: float, most: float, now: float) -> None:
        self._rate = rate
        self._most = most
        self._left = most
        self._at = now

    def left(self, now: float) -> float:
        """Return the balance at `now`, which is negative if the bucket is overdrawn."""
        self._left = min(self._most, self._left + (now - self._at) * self._rate)
        self._at = now
        return self._left

    def use(self, amount: float, now: float) -> float:
        """Subtract `amount` and return the new balance."""
        self._left = self.left(now) - amount
        return self._left

    def overdrawn_until(self) -> float:
        """Return the time at which an overdrawn balance is back at zero."""
        return self._at - self._left / self._rate


class DatagramRateLimiter:
    """Decides which datagrams to handle, based on the CPU time that their source has recently used."""

    def __init__(self, is_member: Callable[[Address], bool], now: float) -> None:
        self.dropped = 0  # datagrams dropped because their source's bucket was empty
        self.requests_dropped = 0  # pings and indirect pings dropped for exceeding the limits
        self.answers_dropped = 0  # replies to unknown peers dropped for exceeding the size limit
        self._is_member = is_member
        self._unknown_peers = TokenBucket(ALL_UNKNOWN_HOSTS_SHARE, BURST, now)
        # Keyed by address for members, and by host for unknown peers.
        self._sources: dict[Address | str, TokenBucket] = {}
        self._member_relays = TokenBucket(MEMBER_RELAYS_PER_SECOND, MEMBER_RELAYS_PER_SECOND, now)
        self._unknown_peer_relays = TokenBucket(
            UNKNOWN_PEER_RELAYS_PER_SECOND, UNKNOWN_PEER_RELAYS_PER_SECOND, now
        )
        self._reply_budget: int | None = None
        self._overdrawn_until = now  # after this time, no source has an empty bucket

    def admit(self, source: Address, now: float) -> bool:
        """Return whether to handle a datagram from `source`. If not, count the datagram as dropped."""
        if now > self._overdrawn_until:
            return True
        is_member = self._is_member(source)
        bucket = self._sources.get(source if is_member else source.host)
        if (bucket is None or bucket.left(now) > 0) and (is_member or self._unknown_peers.left(now) > 0):
            return True
        self.dropped += 1
        return False

    def charge(self, source: Address, seconds: float, now: float) -> bool:
        """Charge `source` for `seconds` of CPU time; return whether its bucket is now empty."""
        seconds = min(seconds, MAX_CHARGE)
        is_member = self._is_member(source)
        key = source if is_member else source.host
        bucket = self._sources.pop(key, None)
        if bucket is None:
            bucket = TokenBucket(MEMBER_SHARE if is_member else UNKNOWN_HOST_SHARE, BURST, now)
            if len(self._sources) >= MAX_SOURCES:
                del self._sources[next(iter(self._sources))]
        self._sources[key] = bucket
        if not is_member:
            self._use(self._unknown_peers, seconds, now)
        return self._use(bucket, seconds, now)

    def _use(self, bucket: TokenBucket, seconds: float, now: float) -> bool:
        is_empty = bucket.use(seconds, now) <= 0
        if is_empty:
            self._overdrawn_until = max(self._overdrawn_until, bucket.overdrawn_until())
        return is_empty

    def bounded(self, parts: Sequence[bytes], source: Address, now: float) -> Sequence[bytes]:
        """Return `parts` without the pings and indirect pings that exceed the limits."""
        if len(parts) == 1 and parts[0][0] != MessageType.INDIRECT_PING:
            return parts
        if REQUESTS.isdisjoint(map(_first_byte, parts)):
            return parts
        relays = self._member_relays if self._is_member(source) else self._unknown_peer_relays
        kept: list[bytes] = []
        requests = 0
        for part in parts:
            kind = part[0]
            if kind in REQUESTS:
                requests += 1
                is_relay = kind == MessageType.INDIRECT_PING
                if requests > MAX_REQUESTS or (is_relay and relays.left(now) < 1):
                    self.requests_dropped += 1
                    continue
                if is_relay:
                    relays.use(1, now)
            kept.append(part)
        return kept

    # --- replies --------------------------------------------------------------------------------------------

    def begin(self, size: int) -> None:
        """Start handling a datagram of `size` bytes, and set the budget for replies to unknown peers."""
        self._reply_budget = MAX_REPLY_RATIO * size

    def end(self) -> None:
        """Finish handling the datagram. Packets sent after this do not count as replies."""
        self._reply_budget = None

    def admit_outgoing(self, size: int, to: Address) -> bool:
        """Return whether a packet of `size` bytes may be sent to `to`. If not, count it as dropped."""
        if self._reply_budget is None or self._is_member(to):
            return True
        if size > self._reply_budget:
            self.answers_dropped += 1
            return False
        self._reply_budget -= size
        return True
