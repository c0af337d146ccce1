"""Tracks lost members, which this node keeps trying to reconnect to.

A member is lost if it is not in the roster and is not known to have left. Either it was reaped long after it
failed, or this node knew it before a restart.
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct

from gossip.wire.address import Address

MAX_LOST = 256
"""Maximum number of lost members to track. At the limit, the oldest entry is dropped."""


class LostMember(Struct, frozen=True, gc=False):
    """A missing member and its last known address."""

    name: str
    address: Address
    since: float
    """When the member went missing, in monotonic seconds."""


class LostMembers(Struct, eq=False):
    """The lost members, by name. Each entry expires after `timeout` seconds."""

    _timeout: float
    _by_name: dict[str, LostMember] = {}

    def __iter__(self) -> Iterator[LostMember]:
        """Iterate over the lost members, oldest entry first."""
        return iter(self._by_name.values())

    def add(self, name: str, address: Address, now: float) -> None:
        """Record the member `name` as lost since `now`."""
        self._by_name.pop(name, None)
        if len(self._by_name) >= MAX_LOST:
            del self._by_name[next(iter(self._by_name))]
        self._by_name[name] = LostMember(name, address, now)

    def forget(self, name: str) -> None:
        """Stop tracking a member because it has returned or left. Unknown names are ignored."""
        self._by_name.pop(name, None)

    def missing(self, alive: Iterable[Address], now: float) -> list[LostMember]:
        """Return the members to reconnect to.

        First drops the entries that have expired, and those whose address now belongs to a live member
        (`alive`).
        """
        if not self._by_name:
            return []
        taken = frozenset(alive)
        self._by_name = {
            name: member
            for name, member in self._by_name.items()
            if member.address not in taken and now - member.since <= self._timeout
        }
        return list(self._by_name.values())
