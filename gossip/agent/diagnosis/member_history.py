"""Records the recent suspicions, failures, leaves and returns of members, and who reported them.

The history of one member is called its *case*. It exists only for display, and the agent bases no decisions
on it. A member that has only joined has no case, so a large healthy cluster uses no memory here.
"""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from gossip.agent.diagnosis.hold_history import HoldHistory
from gossip.serf.effects import (
    Effect,
    MemberEvent,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    SuspicionConfirmed,
    SuspicionRefuted,
)
from gossip.swim.evidence import Evidence
from gossip.wire.address import Address

MAX_ENTRIES_PER_MEMBER = 32
"""Maximum number of entries per member. This is enough for three or four suspicions and their outcomes."""
MAX_ENTRIES = 4096
"""Maximum number of entries for all members. The least recently updated case is dropped first."""

KINDS: dict[type, str] = {
    MemberSuspected: "suspected",
    SuspicionConfirmed: "confirmed",
    SuspicionRefuted: "refuted",
    MemberFailed: "failed",
    MemberLeaving: "leaving",
    MemberLeft: "left",
    MemberReaped: "reaped",
    MemberJoined: "returned",
}
"""The entry kind for each type of event. A join is only recorded if the member already has a case."""
_ANNOUNCEMENTS = MemberJoined | MemberUpdated


class MemberHistoryEntry(Struct, frozen=True, gc=False):
    """One event in a member's history. `at` is in seconds on the monotonic clock."""

    kind: str
    at: float
    incarnation: int
    address: Address
    evidence: Evidence | None


class Case(Struct, eq=False):
    """The history of one member: its entries, oldest first, and the number of entries that were dropped."""

    entries: list[MemberHistoryEntry] = []  # a deque would take 700 bytes for each member
    forgotten: int = 0

    def add(self, entry: MemberHistoryEntry) -> int:
        """Append `entry`. Return 1 if the case grew, or 0 if its oldest entry was dropped to make room."""
        self.entries.append(entry)
        if len(self.entries) <= MAX_ENTRIES_PER_MEMBER:
            return 1
        del self.entries[0]
        self.forgotten += 1
        return 0


class MemberHistory:
    """The cases of all members, keyed by name and ordered from least to most recently updated."""

    def __init__(self) -> None:
        self.holds = HoldHistory()  # kept apart, so that frequent deploys do not displace failures
        self._cases: dict[str, Case] = {}
        self._count = 0  # total number of entries in all cases

    def __iter__(self) -> Iterator[tuple[str, Case]]:
        """Iterate over (member name, case) pairs, starting with the least recently updated."""
        return iter(self._cases.items())

    def case(self, name: str) -> Case | None:
        """Return the case of the member `name`, or None if it has no recorded history."""
        return self._cases.get(name)

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Record the member events in a batch of the node's effects."""
        for effect in effects:
            if isinstance(effect, MemberEvent) and type(effect) in KINDS:
                self._add(effect, now)
            if isinstance(effect, _ANNOUNCEMENTS):
                self.holds.update(effect.member, now)
            elif isinstance(effect, MemberReaped):
                self.holds.forget(effect.member.name)

    def _add(self, effect: MemberEvent, now: float) -> None:
        alive = effect.member.alive
        case = self._cases.pop(alive.node, None)
        if case is None:
            if isinstance(effect, MemberJoined):
                return
            case = Case()
        evidence: Evidence | None = getattr(effect, "evidence", None)
        incarnation = evidence.incarnation if evidence and evidence.incarnation else alive.incarnation
        entry = MemberHistoryEntry(KINDS[type(effect)], now, incarnation, effect.member.address, evidence)
        self._count += case.add(entry)
        self._cases[alive.node] = case
        while self._count > MAX_ENTRIES:
            oldest = next(iter(self._cases))
            self._count -= len(self._cases.pop(oldest).entries)
