"""Remembers the seeds that a node has joined through, and works out which of them are missing.

A seed counts as present if each of its addresses either belongs to a live member or has completed a push/pull
with this node. The second case is needed because a member can be reachable at an address that it does not
advertise, for example behind NAT or on a dual-stack host.

After a member fails or leaves, all seeds count as missing for `RECHECK_PERIOD`. During that time the checks
above are unreliable: a member still responds briefly after it has left, and its host name may still resolve
to an old address that now belongs to another member.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from gossip.wire.address import Address

MAX_SEEDS = 64
"""Maximum number of seeds to remember. At the limit, the oldest seed is dropped."""
RECHECK_PERIOD = 60.0
"""Seconds for which all seeds are resolved again after a member fails or leaves.

This is long enough for the member's process to exit and for DNS to be updated.
"""


class Seeds:
    """The seeds of one node, each with the addresses that it last resolved to."""

    __slots__ = ("_answered", "_doubted_until", "_places")

    def __init__(self) -> None:
        self._places: dict[str, tuple[Address, ...]] = {}  # empty if the seed has not resolved to an address
        self._answered: dict[Address, None] = {}
        self._doubted_until = float("-inf")

    def __len__(self) -> int:
        """Return the number of seeds."""
        return len(self._places)

    def remember(self, names: Iterable[str]) -> None:
        """Add `names` to the seeds."""
        for name in names:
            if name not in self._places and len(self._places) >= MAX_SEEDS:
                del self._places[next(iter(self._places))]
            self._places.setdefault(name, ())

    def resolved(self, places: Mapping[str, tuple[Address, ...]]) -> None:
        """Store the current addresses of the seeds in `places`. Names that are not seeds are ignored."""
        for name, addresses in places.items():
            if name in self._places:
                self._places[name] = addresses
        known = {address for addresses in self._places.values() for address in addresses}
        self._answered = {address: None for address in self._answered if address in known}

    def answered(self, address: Address, now: float) -> None:
        """Record a successful push/pull with the node at `address`."""
        if now >= self._doubted_until and any(address in addresses for addresses in self._places.values()):
            self._answered[address] = None

    def member_gone(self, now: float) -> None:
        """Treat all seeds as missing for a while, because the member that is gone may be one of them."""
        self._answered.clear()
        self._doubted_until = now + RECHECK_PERIOD

    def names(self) -> tuple[str, ...]:
        """Return all seeds."""
        return tuple(self._places)

    def unseen(self, alive: Iterable[Address], now: float) -> tuple[str, ...]:
        """Return the seeds that are not known to be present, given the addresses of the `alive` members."""
        if not self._places or now < self._doubted_until:
            return self.names()
        present = {*alive, *self._answered}
        return tuple(
            name for name, found in self._places.items() if not found or not present.issuperset(found)
        )
