"""Decides when the agent checks its seeds, and which of their addresses it contacts. Pure.

The protocol core contacts the seeds only while it misses a member or a seed. But a name can gain addresses
while nothing is missing: when hosts boot, it may resolve only to nearby containers, so that several groups
form. The agent therefore checks its configured seeds periodically, and contacts the addresses that no live
member has.
"""

from collections.abc import Callable, Container, Iterable
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from gossip.serf.seeds import SeedKind, Seeds
from gossip.serving.endpoint import parse_seed
from gossip.system.addresses import is_ip_address
from gossip.wire.address import Address

CHECK_INTERVAL = 5.0
"""Seconds between two rounds of checks."""
CHECKS_PER_ROUND = 3
"""Average number of members that resolve the seeds in each round, regardless of the cluster size."""
MAX_ROUNDS_AHEAD = 12
"""Rounds after which an agent draws again, because the cluster may have shrunk."""
CONTACTS_PER_CHECK = 3
"""Maximum number of one seed's addresses that a check contacts."""
RESPONSE_LIFETIME = 20.0
"""Seconds before an address that has responded is contacted again. A virtual IP may lead to another group."""
SILENT_AFTER = 10.0
"""Seconds for which contacts must have gone without a response before an address counts as silent."""
SILENCE_LIFETIME = 60.0
"""Seconds after the latest contact for which an address still counts as silent."""


class Outcome(Enum):
    """How a contact has ended."""

    JOINED = auto()
    REJECTED = auto()
    """The network works, but no agent listens at the address, or the agent has rejected this one."""
    SILENT = auto()


class _Contacts(NamedTuple):
    """The latest contacts with one address that have had the same outcome."""

    outcome: Outcome
    first_at: float
    last_at: float
    last_error: str


class Wait(NamedTuple):
    """How long an agent sleeps, and whether it then checks its seeds."""

    seconds: float
    ends_in_check: bool


def next_wait(alive: int, random: Callable[[], float]) -> Wait:
    """Draw the next round in which one of `alive` members checks its seeds.

    The rounds are drawn ahead, because waking up in each round would add a tenth to an idle agent's CPU time.
    """
    for rounds in range(1, MAX_ROUNDS_AHEAD + 1):
        if random() * alive < CHECKS_PER_ROUND:
            return Wait(rounds * CHECK_INTERVAL, ends_in_check=True)
    return Wait(MAX_ROUNDS_AHEAD * CHECK_INTERVAL, ends_in_check=False)


def seeds_to_check(seeds: Seeds, *, is_alone: bool) -> list[str]:
    """Return the seeds for a periodic check.

    An IP address cannot change, so the core's contacts suffice. An agent without peers checks it anyway,
    because the core's next attempt may be waiting for another seed.
    """
    lasting = seeds.of_kind(SeedKind.CONFIGURED, SeedKind.DEFAULT)
    return [seed for seed in lasting if is_alone or not is_ip_address(parse_seed(seed, 0).host)]


class ContactHistory:
    """The results of contacting the addresses of seeds."""

    def __init__(self) -> None:
        self._contacts: dict[Address, _Contacts] = {}

    def prune(self, seeds: Seeds) -> None:
        """Forget the addresses that none of the `seeds` has any more."""
        current = {address for seed in seeds.names() for address in seeds.addresses(seed)}
        self._contacts = {to: contacts for to, contacts in self._contacts.items() if to in current}

    def contacted(self, to: Address, outcome: Outcome, now: float, error: str = "") -> None:
        """Record how a contact with `to` has ended."""
        earlier = self._contacts.get(to)
        first_at = earlier.first_at if earlier and earlier.outcome is outcome else now
        self._contacts[to] = _Contacts(outcome, first_at, now, error)

    def last_error(self, to: Address) -> str:
        """Return why the latest contact with `to` has not succeeded, or "" if it has."""
        contacts = self._contacts.get(to)
        return contacts.last_error if contacts else f"{to} has not responded yet"

    def to_contact(self, found: Iterable[Address], skipped: Container[Address], now: float) -> list[Address]:
        """Return which of a seed's addresses to contact now. Those that were never tried come first."""
        due = [to for to in found if to not in skipped and self._due_at(to) <= now]
        return sorted(due, key=self._due_at)[:CONTACTS_PER_CHECK]

    def silent(self, addresses: Iterable[Address], now: float) -> list[Address]:
        """Return those of `addresses` that neither accept nor refuse connections."""
        return [to for to in addresses if self._is_silent(to, now)]

    def _is_silent(self, to: Address, now: float) -> bool:
        contacts = self._contacts.get(to)
        if contacts is None or contacts.outcome is not Outcome.SILENT:
            return False
        has_lasted = contacts.last_at - contacts.first_at >= SILENT_AFTER
        return has_lasted and now - contacts.last_at <= SILENCE_LIFETIME

    def _due_at(self, to: Address) -> float:
        contacts = self._contacts.get(to)
        if contacts is None:
            return -inf
        return contacts.last_at + (RESPONSE_LIFETIME if contacts.outcome is Outcome.JOINED else 0.0)
