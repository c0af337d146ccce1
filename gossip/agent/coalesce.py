"""Coalescing, as in Serf: many events become one (docs/protocol 5.12; Serf `coalesce.go`).

Streams and event handlers hear of the cluster through it. Changes of members and user events are held back
apart: the first one starts a period, each one a shorter quiet time, and the flush comes at the end of either.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import NoReturn

import trio
from msgspec import Struct

from gossip.ipc.bodies import Member
from gossip.ipc.events import MEMBER_EVENTS, describe
from gossip.serf.effects import (
    Effect,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.wire.serf_messages import UserEvent

PERIOD = 3.0
"""Most seconds from the first event to the flush (Serf agent's CoalescePeriod)."""
QUIET = 1.0
"""Seconds without an event after which the flush comes earlier (Serf agent's QuiescentPeriod)."""
MAX_HELD_EVENTS = 512
"""User events held back at once; one more flushes them all."""
JOIN, UPDATE, REAP = "member-join", "member-update", "member-reap"
_TOLD = {MemberStatus.FAILED: "member-failed", MemberStatus.LEFT: "member-leave"}


class MemberChanges(Struct, frozen=True):
    """One event about members, all of the same kind, such as ``member-join``."""

    kind: str
    members: tuple[Member, ...]


Told = MemberChanges | UserEvent


class _Held:
    """When to flush what is held back."""

    __slots__ = ("_period_ends", "_quiet_ends")

    def __init__(self) -> None:
        self._period_ends = self._quiet_ends = math.inf

    def next_deadline(self) -> float:
        """Return when to call `flush`, infinity if nothing is held back."""
        return min(self._period_ends, self._quiet_ends)

    def _wait(self, now: float) -> None:
        if self._period_ends == math.inf:
            self._period_ends = now + PERIOD
        self._quiet_ends = now + QUIET


class HeldChanges(_Held):
    """Changes of members that are held back: each member under the kind of its last change."""

    __slots__ = ("_latest", "_told")

    def __init__(self, members: Iterable[SerfMember] = ()) -> None:
        """Start when `members` are known already: only their changes are news."""
        super().__init__()
        self._latest: dict[str, tuple[str, Member]] = {}  # by member: the kind of its last change
        self._told = {member.name: _TOLD.get(member.status, JOIN) for member in members}

    def add(self, kind: str, member: Member, now: float) -> None:
        """Hold back a change of a member until the next flush."""
        self._latest[member.name] = (kind, member)
        self._wait(now)

    def flush(self) -> list[MemberChanges]:
        """Return what is held back, by kind; a member that is where it was is not news."""
        by_kind: dict[str, list[Member]] = {}
        for name, (kind, member) in self._latest.items():
            if self._told.get(name) == kind and kind != UPDATE:
                continue
            by_kind.setdefault(kind, []).append(member)
            if kind == REAP:
                self._told.pop(name, None)  # forgotten with the member, so that this table cannot grow
            else:
                self._told[name] = kind
        self._latest.clear()
        self._period_ends = self._quiet_ends = math.inf
        return [MemberChanges(kind, tuple(members)) for kind, members in by_kind.items()]


class HeldUserEvents(_Held):
    """User events that are held back: of each name only those of the highest Lamport time."""

    __slots__ = ("_by_name", "_count")

    def __init__(self) -> None:
        super().__init__()
        self._by_name: dict[str, list[UserEvent]] = {}
        self._count = 0

    def add(self, event: UserEvent, now: float) -> None:
        """Hold back a user event until the next flush."""
        self._wait(now)
        held = self._by_name.setdefault(event.name, [])
        if held and event.ltime < held[0].ltime:
            return
        if held and event.ltime > held[0].ltime:
            self._count -= len(held)
            held.clear()
        held.append(event)
        self._count += 1
        if self._count > MAX_HELD_EVENTS:
            self._quiet_ends = now

    def flush(self) -> list[UserEvent]:
        """Return what is held back, in order of arrival."""
        events = [event for held in self._by_name.values() for event in held]
        self._by_name.clear()
        self._count = 0
        self._period_ends = self._quiet_ends = math.inf
        return events


class CoalescedEvents:
    """Tells a listener of the cluster what Serf would tell, and when; an observer of the driver."""

    def __init__(self, tell: Callable[[Told], None], members: Iterable[SerfMember] = ()) -> None:
        """Call `tell` with each event; that `members` are there is none."""
        self._tell = tell
        self._changes = HeldChanges(members)
        self._user_events = HeldUserEvents()
        self._wake = trio.Event()

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Process a batch of the node's effects; rows are copied because they keep changing."""
        before = self._next_deadline()
        for effect in effects:
            if isinstance(effect, UserEventReceived):
                if effect.event.coalesce:
                    self._user_events.add(effect.event, now)
                else:
                    self._tell(effect.event)
            elif isinstance(effect, MemberJoined | MemberLeft | MemberFailed | MemberUpdated | MemberReaped):
                self._changes.add(MEMBER_EVENTS[type(effect)], describe(effect.member), now)
        if self._next_deadline() < before:
            self._wake.set()

    async def run(self) -> NoReturn:
        """Tell what was held back when its time has come, until cancelled."""
        while True:
            self._wake = trio.Event()
            with trio.move_on_at(self._next_deadline()):
                await self._wake.wait()
            for held in (self._changes, self._user_events):
                if trio.current_time() >= held.next_deadline():
                    for event in held.flush():
                        self._tell(event)

    def _next_deadline(self) -> float:
        return min(self._changes.next_deadline(), self._user_events.next_deadline())
