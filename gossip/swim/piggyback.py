"""Builds every outgoing packet from a direct message and queued broadcasts (SWIM section 4.1).

A direct message, such as a ping or an ack, rarely fills a datagram. The remaining space is filled with queued
broadcasts, which is called *piggybacking*. Each packet is emitted as a `SendPacket` effect. No other module
builds packets, so the size limit is enforced only here.

SWIM's broadcasts go first, then those of the upper layer. A new member gossips every member that it learns,
which can fill its packets for minutes. The two layers then take turns, so that its queries still go out.
"""

from collections.abc import Callable

from msgspec import Struct

from gossip.swim.config import SwimConfig
from gossip.swim.delegate import Delegate
from gossip.swim.dissemination import (
    COMPOUND_ENTRY_BYTES,
    COMPOUND_HEADER_BYTES,
    Backlog,
    BroadcastQueue,
    packed_size,
)
from gossip.swim.effects import Effect, SendPacket
from gossip.swim.member import CRC_SINCE_PROTOCOL, Member
from gossip.wire.address import Address
from gossip.wire.messages import MessageType
from gossip.wire.packet import MAX_PARTS_SENT

_ACCUSATIONS = (MessageType.SUSPECT, MessageType.DEAD)


def packet_room(config: SwimConfig) -> int:
    """Return the bytes available for messages in a packet, including their length prefixes."""
    return config.packet_budget - config.packet_overhead - COMPOUND_HEADER_BYTES


def longest_broadcast(config: SwimConfig) -> int:
    """Return the length in bytes of the longest broadcast that fits into an otherwise empty packet."""
    return packet_room(config) - COMPOUND_ENTRY_BYTES


class Piggyback(Struct, eq=False):
    """Builds packets and emits them as `SendPacket` effects."""

    _queue: BroadcastQueue
    _backlog: Backlog
    _delegate: Delegate
    _emit: Callable[[Effect], None]
    _budget: int  # the result of `packet_room`
    _alternates: bool  # see `SwimConfig.alternate_queues`
    _is_upper_turn: bool = False
    limit: int = 0  # transmissions per broadcast; `SwimNode` updates this with the cluster size
    known: int = 0  # transmissions after which nearly all members have received a broadcast

    def send(self, to: Address, message: bytes) -> None:
        """Send `message` to an address, with as many piggybacked broadcasts as fit."""
        extra: list[bytes] = []
        if self.pending():
            extra = self._take(self._budget - len(message) - COMPOUND_ENTRY_BYTES, MAX_PARTS_SENT - 1)
        self._emit(SendPacket(to, (message, *extra)))

    def send_alone(self, to: Address, message: bytes) -> None:
        """Send `message` to an address, without piggybacked broadcasts."""
        self._emit(SendPacket(to, (message,)))

    def send_to_member(self, member: Member, parts: tuple[bytes, ...]) -> None:
        """Send only `parts` to a known member, with a CRC if the member's protocol version supports it."""
        self._emit(SendPacket(member.address, parts, member.protocol_max >= CRC_SINCE_PROTOCOL))

    def gossip_to(self, *members: Member) -> bool:
        """Send each of `members` the same packet of broadcasts; return False if there are none.

        The broadcasts count as transmitted once, however many members get the packet.
        """
        parts = tuple(self._take(self._budget, MAX_PARTS_SENT))
        if not parts:
            return False
        for member in members:
            self.send_to_member(member, parts)
        return True

    def gossip_accusations_to(self, member: Member) -> bool:
        """Gossip as `gossip_to` does, but leave out everything except suspect and dead messages."""
        parts = self._take(self._budget, MAX_PARTS_SENT)
        if accusations := tuple(part for part in parts if part[0] in _ACCUSATIONS):
            self.send_to_member(member, accusations)
        return bool(parts)

    def needs_full_round(self, is_update: Callable[[object], bool]) -> bool:
        """Return whether an unsent broadcast needs a full round. `is_update` exempts a broadcast's key."""
        if self._delegate.needs_full_round():
            return True
        return not all(map(is_update, self._queue.unsent_keys()))

    def pending(self) -> bool:
        """Return whether any broadcast is queued."""
        return self._backlog.queued > 0

    def _take(self, budget: int, room: int) -> list[bytes]:
        if self._is_upper_turn:
            self._is_upper_turn = False
            upper = self._delegate.take_broadcasts(budget, room)
            return (
                self._queue.take(budget - packed_size(upper), self.limit, room - len(upper), self.known)
                + upper
            )
        queued = len(self._queue)
        if not queued:
            return self._delegate.take_broadcasts(budget, room)
        has_upper = self._backlog.queued > queued
        parts = self._queue.take(budget, self.limit, room, self.known)
        self._is_upper_turn = self._alternates and len(parts) < queued
        if has_upper and len(parts) < room:
            parts += self._delegate.take_broadcasts(budget - packed_size(parts), room - len(parts))
        return parts
