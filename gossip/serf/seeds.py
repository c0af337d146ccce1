"""The owner of a node's seeds: their kinds, their latest addresses, and which of them are missing.

`SeedKind` gives the lifetime of each kind. Only a configured or default seed may lead to any agent for as
long as the node runs. Addresses and DNS names are reused, so the other kinds are tied to member names.

A seed counts as present if each of its addresses either belongs to a live member or has completed a push/pull
with this node. The second case is needed because a member can be reachable at an address that it does not
advertise, for example behind NAT or on a dual-stack host.

After a member fails or leaves, all seeds count as missing for `RECHECK_PERIOD`. During that time the checks
above are unreliable: a member still responds briefly after it has left, and its host name may still resolve
to an old address that now belongs to another member.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import Enum

from msgspec import Struct

from gossip.wire.address import Address

MAX_ONE_OFF_SEEDS = 64
"""Maximum number of one-off seeds. At the limit, the oldest is dropped. Other kinds are set at startup."""
MAX_EXPECTED_NAMES = 8
"""Maximum number of member names for one seed. Each name can cost one TCP ping per contact."""
RECHECK_PERIOD = 60.0
"""Seconds for which all seeds are resolved again after a member fails or leaves.

This is long enough for the member's process to exit and for DNS to be updated.
"""


class SeedKind(Enum):
    """Where a seed comes from, which decides how long the node uses the seed."""

    CONFIGURED = "configured"
    """From `retry_join`. Used for the whole run, and resolved again even if no member is missing."""
    DEFAULT = "default"
    """Like a configured seed, but the operator has not chosen it, so it need not exist."""
    ONE_OFF = "one-off"
    """From a join command. Once the seed has responded, it leads only to the members that responded."""
    CACHED = "cached"
    """The address of a member of the previous run. Used until the node has its first peer."""


class SeedTerms(Struct, frozen=True, gc=False):
    """The kind of a seed, and the members that it may lead to. No `members` means any agent."""

    kind: SeedKind
    members: tuple[str, ...] = ()


_CONFIGURED = SeedTerms(SeedKind.CONFIGURED)


class Seeds(Struct, eq=False):
    """The seeds of one node, each with the addresses that it last resolved to."""

    _places: dict[str, tuple[Address, ...]] = {}  # empty if the seed has not resolved to an address
    # Of the seeds that are not configured. Never changed in place: restored nodes share a default.
    _terms: Mapping[str, SeedTerms] = {}
    _answered: dict[Address, None] = {}
    _doubted_until: float = float("-inf")

    def remember(self, names: Iterable[str], terms: SeedTerms = _CONFIGURED) -> None:
        """Add `names` to the seeds, or change the `terms` of those that are seeds already."""
        for name in names:
            self._places.setdefault(name, ())
            self._set_terms(name, terms)

    def remember_one_off(self, names: Iterable[str]) -> None:
        """Add the seeds of a join command. A seed that lasts for the whole run keeps its kind."""
        for name in names:
            if name not in self._places or self.kind(name) is SeedKind.CACHED:
                self.remember([name], SeedTerms(SeedKind.ONE_OFF))
        self._forget(self.of_kind(SeedKind.ONE_OFF)[:-MAX_ONE_OFF_SEEDS])

    def forget_unanswered(self, names: Iterable[str]) -> None:
        """Drop those of `names` that are one-off seeds and have never responded."""
        self._forget([name for name in names if self._terms.get(name) == SeedTerms(SeedKind.ONE_OFF)])

    def tie_one_off(self, address: Address, members: Sequence[str]) -> None:
        """Record that one of `members` has responded at `address`, for the one-off seeds there."""
        for name in self.of_kind(SeedKind.ONE_OFF):
            if address in self._places[name]:
                known = tuple(dict.fromkeys((*members, *self._terms[name].members)))
                self._set_terms(name, SeedTerms(SeedKind.ONE_OFF, known[:MAX_EXPECTED_NAMES]))

    def kind(self, name: str) -> SeedKind:
        """Return the kind of the seed `name`."""
        return self._terms.get(name, _CONFIGURED).kind

    def of_kind(self, *kinds: SeedKind) -> tuple[str, ...]:
        """Return the seeds that have one of `kinds`, oldest first."""
        return tuple(name for name in self._places if self.kind(name) in kinds)

    def addresses(self, name: str) -> tuple[Address, ...]:
        """Return the result of the latest lookup of the seed `name`."""
        return self._places.get(name, ())

    def expected_names(self, address: Address) -> tuple[str, ...]:
        """Return the members that the seeds may lead to at `address`, or () if any agent is accepted."""
        terms = [
            self._terms.get(name, _CONFIGURED) for name, found in self._places.items() if address in found
        ]
        if not all(each.members for each in terms):
            return ()
        return tuple(dict.fromkeys(member for each in terms for member in each.members))[:MAX_EXPECTED_NAMES]

    def unexpired(self, names: Iterable[str], *, was_member: bool) -> tuple[str, ...]:
        """Return those of the seeds `names` that are in use. `was_member`: the node has had a peer."""
        return tuple(name for name in names if not (was_member and self.kind(name) is SeedKind.CACHED))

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
        """Return all seeds, including expired seeds."""
        return tuple(self._places)

    def unseen(self, alive: Iterable[Address], now: float) -> tuple[str, ...]:
        """Return the seeds that are not known to be present, given the addresses of the `alive` members."""
        if not self._places or now < self._doubted_until:
            return self.names()
        present = {*alive, *self._answered}
        return tuple(
            name for name, found in self._places.items() if not found or not present.issuperset(found)
        )

    def _set_terms(self, name: str, terms: SeedTerms) -> None:
        others = {seed: each for seed, each in self._terms.items() if seed != name}
        self._terms = others if terms == _CONFIGURED else others | {name: terms}

    def _forget(self, names: Iterable[str]) -> None:
        for name in set(names):
            del self._places[name]
            self._set_terms(name, _CONFIGURED)
