"""Encodes members and member events in a stable format that all later versions can read.

A recording contains the member table at its start, and every member event together with the member's new
state. That is enough to reconstruct the table at any time, and each member's history, without running the
protocol code that made the recording. The row formats are:

    member   [name, addr, port, meta, versions, incarnation, status, since]
    event    [kind, member, evidence]

`addr`, `meta` (the encoded tags), `versions` and `status` have the same form as in Serf's wire protocol.
`since` is the time of the last status change. `evidence` is either nil or a map of the fields of `Evidence`.

New fields and event kinds may be added, but existing ones must never be changed or reordered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import cast

from msgspec import Struct, convert

from gossip.recording.framing import RecordingError, plain_values
from gossip.serf.effects import (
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
from gossip.serf.members import MemberStatus, SerfMember
from gossip.swim.evidence import Evidence
from gossip.wire.address import unpack_address
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive

EVENTS: dict[str, type[MemberEvent]] = {
    "joined": MemberJoined,
    "updated": MemberUpdated,
    "suspected": MemberSuspected,
    "confirmed": SuspicionConfirmed,
    "refuted": SuspicionRefuted,
    "leaving": MemberLeaving,
    "left": MemberLeft,
    "failed": MemberFailed,
    "reaped": MemberReaped,
}
KINDS: dict[type, str] = {event: kind for kind, event in EVENTS.items()}

Table = dict[str, SerfMember]


class _Row(Struct, frozen=True, array_like=True):
    name: str
    addr: bytes
    port: int
    meta: bytes
    versions: bytes
    incarnation: int
    status: MemberStatus
    since: float


class _Event(Struct, frozen=True, array_like=True):
    kind: str
    member: list[object]
    evidence: Evidence | None = None


def member_row(member: SerfMember) -> tuple[object, ...]:
    """Return the row that represents `member` in a recording."""
    alive = member.alive
    return (
        alive.node,
        alive.addr,
        alive.port,
        alive.meta,
        alive.versions,
        alive.incarnation,
        member.status,
        member.changed_at,
    )


def event_row(event: MemberEvent) -> tuple[object, ...]:
    """Return the row that represents `event` in a recording."""
    evidence = getattr(event, "evidence", None)
    return KINDS[type(event)], member_row(event.member), plain_values(evidence)


def read_member(raw: object) -> SerfMember:
    """Decode a member row.

    Raises:
        ValidationError: the row does not have the expected fields.
        RemoteProtocolError: the address is invalid.
        RecordingError: the number of protocol versions is wrong.
    """
    row = convert(raw, _Row, builtin_types=(bytes,))
    unpack_address(row.addr, row.port)
    if len(row.versions) not in (0, len(PROTOCOL_VERSIONS)):
        raise RecordingError(f"a member has {len(row.versions)} protocol versions")
    alive = Alive(row.incarnation, row.name, row.addr, row.port, row.meta, row.versions)
    return SerfMember(alive, row.status, 0, row.since)


def read_event(raw: object) -> MemberEvent:
    """Decode an event row. Raises the same errors as `read_member`."""
    row = convert(raw, _Event, builtin_types=(bytes,))
    kind = EVENTS.get(row.kind)
    if kind is None:
        raise RecordingError(f"this version does not know the member event {row.kind!r:.40}")
    evidence = row.evidence or Evidence()
    values = {"member": read_member(row.member), "reporter": evidence.accuser, "evidence": evidence}
    make = cast(Callable[..., MemberEvent], kind)
    return make(**{name: values[name] for name in kind.__struct_fields__})


def apply_events(table: Table, events: Iterable[object]) -> None:
    """Apply the member events in `events` to `table`. Other effects are ignored."""
    for event in events:
        if isinstance(event, MemberReaped):
            table.pop(event.member.name, None)
        elif isinstance(event, MemberEvent):
            table[event.member.name] = event.member
