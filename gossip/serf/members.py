"""Serf's view of a member, which distinguishes leaving from failing (Serf `serf.go`, memberState).

SWIM reports which members respond to probes. Intents say which members are leaving on purpose. `SerfMember`
combines the two, and is what the CLI, the IPC and the load balancer see.
"""

import re
from collections.abc import Mapping
from enum import IntEnum

from gossip.serf.tags import BALANCER_ROLE, DRAIN_VERSION, HOLD, decode_tags, is_balancer
from gossip.wire.address import Address, unpack_address
from gossip.wire.coordinate_codec import Coordinate
from gossip.wire.messages import Alive

# On bytes, a pattern is faster than the `in` operator, which first tries to read its operand as a number.
_BALANCER_TAGS = re.compile(f"{re.escape(BALANCER_ROLE)}|{re.escape(DRAIN_VERSION)}".encode())
_HOLD_TAG = re.compile(re.escape(HOLD).encode())


class MemberStatus(IntEnum):
    """A member's status in Serf.

    The wire protocol uses the numbers, and the IPC uses the lower-case names.
    """

    NONE = 0
    ALIVE = 1
    LEAVING = 2
    LEFT = 3
    FAILED = 4


class SerfMember:
    """One entry in the member table. Code that reads the table must not modify it."""

    __slots__ = ("alive", "changed_at", "coordinate", "is_hearsay", "rtts", "status", "status_ltime")

    def __init__(self, alive: Alive, status: MemberStatus, status_ltime: int, now: float) -> None:
        self.alive = alive  # the last accepted Alive: name, address, metadata, versions
        self.status = status
        self.status_ltime = status_ltime  # Lamport time of the last intent about this member
        # True if `status_ltime` came from a push/pull, which does not say whether the intent was a join or a
        # leave.
        self.is_hearsay = False
        self.changed_at = now  # when `status` last changed, monotonic seconds
        self.coordinate: Coordinate | None = None  # as last reported in an ack to our ping
        self.rtts: tuple[float, ...] = ()  # the most recent round-trip times to this member, in seconds

    @property
    def name(self) -> str:
        """The member's name, unique in the cluster."""
        return self.alive.node

    @property
    def address(self) -> Address:
        """The gossip address of the member."""
        return unpack_address(self.alive.addr, self.alive.port)

    @property
    def tags(self) -> Mapping[str, str]:
        """The tags that the member announces."""
        return decode_tags(self.alive.meta)

    @property
    def is_balancer(self) -> bool:
        """Whether the member is a load balancer. Searching the encoded tags saves decoding most of them."""
        return _BALANCER_TAGS.search(self.alive.meta) is not None and is_balancer(self.tags)

    @property
    def has_hold(self) -> bool:
        """Whether the member has the tag of a deploy or a drain."""
        may_have_hold = _HOLD_TAG.search(self.alive.meta) is not None
        return may_have_hold and any(tag.startswith(HOLD) for tag in self.tags)

    def become(self, status: MemberStatus, now: float) -> None:
        """Set the status, and update `changed_at` if the status is different."""
        if status is not self.status:
            self.status = status
            self.changed_at = now

    def __repr__(self) -> str:
        """Show name, address and status."""
        return f"<{self.name} {self.address} {self.status.name.lower()}>"
