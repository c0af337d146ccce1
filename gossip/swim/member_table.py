"""The member table, and the order in which members are probed and gossiped to.

`MemberTable` holds one `Member` for each known member. `View` applies incoming messages to those entries.
Serf has a separate table, `Roster`, which also keeps members that SWIM has already removed.

The table keeps its members in a list called the *ring*. Probes go through the ring in order, so every member
is probed once per round. The ring is shuffled after each round, and a new member is inserted at a random
position. See SWIM section 4.3, and `nextNode` and `resetNodes` in memberlist's `state.go`.

Gossip goes through the same ring with its own index, so that consecutive gossip targets differ. It passes
through the ring many times per probe round. Random choices are always drawn from the ring, and never depend
on the iteration order of a set or a dict.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from random import Random

    from gossip.swim.member import Member
    from gossip.wire.address import Address

TRIES_PER_CHOICE = 4
"""Random draws per requested member before `choose` scans the whole ring. One draw is usually enough."""


class MemberTable:
    """All members, indexed by name and by address, and ordered in a ring. `me` is this node's entry."""

    __slots__ = ("_gossip_place", "_probe_place", "_ring", "_rng", "by_name", "me", "name_at")

    def __init__(self, me: Member, rng: Random) -> None:
        self.me = me
        self.by_name: dict[str, Member] = {}
        self.name_at: dict[Address, str] = {}  # names of other members by gossip address
        self._ring: list[Member] = []
        self._probe_place = 0
        self._gossip_place = 0
        self._rng = rng
        self._insert(me)

    def __len__(self) -> int:
        """Return the number of members in any state, including this node."""
        return len(self._ring)

    def add(self, member: Member) -> None:
        """Insert a new member at a random position in the ring."""
        self._insert(member)
        has_lost_address = member.is_gone and member.address in self.name_at
        if not has_lost_address:
            self.list_address(member)

    def drop(self, member: Member) -> None:
        """Remove `member`. This is safe in the middle of a probe round."""
        index = self._ring.index(member)
        del self._ring[index]
        del self.by_name[member.name]
        self.unlist_address(member)
        self._probe_place -= index < self._probe_place
        self._gossip_place -= index < self._gossip_place

    def list_address(self, member: Member) -> None:
        """Index `member` by its address. If members share an address, the last one indexed wins."""
        self.name_at[member.address] = member.name

    def unlist_address(self, member: Member) -> None:
        """Remove `member` from the address index. Call this before the member's address changes.

        The entry is kept if another member has taken the address, which happens when containers reuse
        addresses.
        """
        if self.name_at.get(member.address) == member.name:
            del self.name_at[member.address]

    def next_target(self) -> Member | None:
        """Return the next member to probe, or None at the end of the round.

        After None, the caller must call `start_round` to reap dead members and shuffle the ring.
        """
        ring = self._ring
        while self._probe_place < len(ring):
            member = ring[self._probe_place]
            self._probe_place += 1
            if member is not self.me and not member.is_gone:
                return member
        return None

    def start_round(self, forget_before: float) -> list[Member]:
        """Start a new probe round: reap members, shuffle the ring, and return the reaped members.

        A member is reaped if it died or left before `forget_before`. This node is never reaped.
        """
        dropped = [m for m in self._ring if m.is_gone and m.since < forget_before and m is not self.me]
        for member in dropped:
            del self.by_name[member.name]
            self.unlist_address(member)
        if dropped:
            self._ring = [m for m in self._ring if m.name in self.by_name]
        self._rng.shuffle(self._ring)
        self._probe_place = 0
        return dropped

    def next_gossip_targets(self, k: int, eligible: Callable[[Member], bool]) -> Iterator[Member]:
        """Yield the next `k` eligible members of the ring, or fewer if there are not enough.

        If the caller stops iterating early, the next call continues with the members that were not yielded.
        """
        for _ in range(len(self._ring)):
            if k <= 0:
                return
            if self._gossip_place >= len(self._ring):
                self._gossip_place = 0
            member = self._ring[self._gossip_place]
            self._gossip_place += 1
            if eligible(member):
                k -= 1
                yield member

    def choose(self, k: int, eligible: Callable[[Member], bool]) -> list[Member]:
        """Return up to `k` different eligible members, uniformly at random."""
        ring, random = self._ring, self._rng.random
        chosen: list[Member] = []
        for _ in range(TRIES_PER_CHOICE * k):
            member = ring[int(random() * len(ring))]
            if member not in chosen and eligible(member):
                chosen.append(member)
                if len(chosen) == k:
                    return chosen
        rest = [m for m in ring if m not in chosen and eligible(m)]
        while rest and len(chosen) < k:
            chosen.append(rest.pop(int(random() * len(rest))))
        return chosen

    def is_live_peer(self, member: Member) -> bool:
        """Return whether `member` is another member that is alive or suspect."""
        return member is not self.me and not member.is_gone

    def live_peers(self, limit: int) -> list[Member]:
        """Return at most `limit` other members that are alive or suspect."""
        return list(islice(filter(self.is_live_peer, self._ring), limit))

    def has_others_alive(self, count: int = 1) -> bool:
        """Return whether at least `count` other members are alive or suspect."""
        return len(self.live_peers(count)) >= count

    def _insert(self, member: Member) -> None:
        ring = self._ring
        ring.append(member)
        self.by_name[member.name] = member
        index = int(self._rng.random() * len(ring))
        ring[index], ring[-1] = ring[-1], ring[index]
