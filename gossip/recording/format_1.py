"""Converts recordings from format 1, which was written up to commit 931629c, to the current format.

Format 1 differs in three ways:

- Members are stored only inside the serialized node state.
- The arguments of calls, and the fields of their values, are stored by position instead of by name.
- Member events are not stored. They are inferred from the received messages by `EventInferrer`.

The names and field orders in this module describe the classes as they were in format 1. Do not update them
when the classes change.

`EventInferrer` applies SWIM's rules (`gossip.swim.state`), but without timers. It therefore misses a failure
that only the recording node declared: if no other member reported the failure, the member keeps its status.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import singledispatchmethod
from typing import cast

from msgspec import convert
from msgspec.structs import replace

from gossip.errors import GossipError
from gossip.recording.events import Table, event_row, member_row, read_member
from gossip.recording.framing import pack_row, unpack_rows
from gossip.recording.inputs import EFFECTS, NEXT_DEADLINE, VERBS, RecordedCall, StepReader
from gossip.serf.effects import (
    MemberEvent,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberSuspected,
    MemberUpdated,
    SuspicionConfirmed,
    SuspicionRefuted,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.swim.evidence import Channel, Evidence, Origin
from gossip.wire.codec import decode
from gossip.wire.messages import Alive, Dead, MemberState, NodeState, Suspect, UserMessage
from gossip.wire.serf_codec import decode_serf
from gossip.wire.serf_messages import LeaveIntent

ARGUMENTS: Mapping[str, tuple[str, ...]] = {
    "receive_user_message": ("payload", "now"),
    "merge_remote_state": ("remote",),
    "stream_ping_answered": ("seq", "now"),
    "announce_join": ("now",),
    "begin_leave": ("now",),
    "finish_leave": ("now",),
    "force_leave": ("name",),
    "set_tags": ("tags", "now"),
    "user_event": ("name", "payload"),
    "push_pull_now": ("names",),
    "query": ("request", "now"),
    "respond": ("query", "payload", "now"),
    "stream_ping_failed": ("seq", "reason", "now"),
    "check_paths": ("name", "now"),
    "join": ("seeds",),
    "keep_joining": ("seeds",),
    "remember_seeds": ("seeds",),
    "seeds_resolved": ("attempt", "places", "errors", "now"),
    "contact_ended": ("attempt", "to", "error"),
    "move": ("addr", "now"),
}
"""The names of each call's positional arguments. Keyword arguments were stored with their names."""

FIELDS: Mapping[str, tuple[str, ...]] = {
    "Address": ("host", "port"),
    "IncomingQuery": (
        "ltime", "id", "name", "payload", "source_node", "addr", "port", "relay_factor", "deadline",
    ),
    "PushPull": ("join", "nodes", "user_state"),
    "QueryRequest": ("name", "payload", "nodes", "tags", "wants_acks", "relay_factor", "timeout"),
}  # fmt: skip
ALIVE = ("incarnation", "node", "addr", "port", "meta", "versions")

GONE = (MemberStatus.LEFT, MemberStatus.FAILED)


def upgraded(state: bytes, windows: Sequence[bytes]) -> tuple[bytes, list[bytes]]:
    """Return the initial member table and the inputs of each window, converted to the current format.

    Raises:
        RecordingError: the data is corrupt. Maliciously crafted data may raise any other exception.
    """
    members = _members(state)
    inferrer = EventInferrer({member.name: member for member in members}, me=members[0].name)
    reader = StepReader()
    inputs = [b"".join(_with_events(b"".join(_inputs(old)), reader, inferrer)) for old in windows]
    return b"".join(pack_row(member_row(member)) for member in members), inputs


def _members(state: bytes) -> list[SerfMember]:
    """Extract the members from a serialized `SerfNode`, where they are stored in `_roster.members`."""
    rows = cast(list[list[object]], list(unpack_rows(state)))
    fields = {str(row[0]): row[1:] for row in cast(list[list[object]], rows[0])}
    objects = rows[1:]

    def part(row: Sequence[object], name: str) -> list[object]:
        (number,) = cast(list[int], row[1 + fields[str(row[0])].index(name)])
        return objects[number]

    table = part(part(objects[0], "_roster"), "members")
    return [_member(objects[cast(list[int], place)[0]], fields["SerfMember"]) for place in table[2::2]]


def _member(row: Sequence[object], names: Sequence[object]) -> SerfMember:
    values = dict(zip(names, row[1:], strict=True))
    alive = dict(zip(ALIVE, cast(list[object], values["alive"])[1:], strict=True))
    status = MemberStatus[str(cast(list[object], values["status"])[1])]
    named = (alive[name] for name in ("node", "addr", "port", "meta", "versions", "incarnation"))
    return read_member([*named, status, values["changed_at"]])


def _inputs(window: bytes) -> Iterator[bytes]:
    for row in cast(Iterator[list[object]], unpack_rows(window)):
        number = cast(int, row[0])
        if number == EFFECTS:
            yield pack_row((EFFECTS, None))  # format 1 computed its checksum over different bytes
        elif number <= NEXT_DEADLINE:
            yield pack_row(row)
        else:
            names = ARGUMENTS[VERBS[number]]
            _, values, named = cast(tuple[int, list[object], dict[str, object]], row)
            arguments = dict(zip(names, values, strict=False)) | named
            yield pack_row((number, {name: _plain(value) for name, value in arguments.items()}))


def _plain(raw: object) -> object:
    if not isinstance(raw, list):
        return raw
    tag, *values = raw
    if tag == "rows":
        return values
    if isinstance(tag, int):
        return {}  # format 1 stored a query's tags as a dangling reference
    values = [*map(_plain, values)]
    if tag == "tuple":
        return values
    if tag == "mapping":
        return dict(zip(values[::2], values[1::2], strict=True))
    return dict(zip(FIELDS[str(tag)], values, strict=True))


def _with_events(inputs: bytes, reader: StepReader, inferrer: EventInferrer) -> Iterator[bytes]:
    """Yield the rows of `inputs`, each extended with the member events inferred from it."""
    for row, step in zip(unpack_rows(inputs), reader.read(inputs), strict=True):
        events = [*map(event_row, inferrer.observe(step))]
        yield pack_row([*cast(list[object], row), events] if events else row)


class EventInferrer:
    """Updates the members in `table` from recorded messages, and derives the resulting member events."""

    def __init__(self, table: Table, me: str) -> None:
        self._table = table
        self._me = me
        # Maps each suspected member to its accusers, in order of arrival.
        self._accusers: dict[str, list[str]] = {}
        self._now = 0.0
        self._origin = Origin()

    def observe(self, step: RecordedCall) -> list[MemberEvent]:
        """Return the member events that one recorded input implies. Malformed messages are ignored."""
        self._now = step.now or 0.0
        arguments = step.arguments
        found: list[MemberEvent] = []
        with suppress(GossipError):
            if step.verb == "receive_packet":
                source = cast(Mapping[str, object], arguments["source"])
                self._origin = Origin(Channel.GOSSIP, f"{source['host']}:{source['port']}")
                for part in cast(Sequence[bytes], arguments["parts"]):
                    with suppress(GossipError):
                        found += self._events_from(decode(part))
            elif step.verb == "merge_remote_state":
                self._origin = Origin(Channel.PUSH_PULL, str(arguments.get("peer", "")))
                remote = cast(Mapping[str, object], arguments["remote"])
                for row in convert(remote["nodes"], tuple[NodeState, ...], builtin_types=(bytes,)):
                    found += self._events_from(row)
            elif step.verb == "set_tags":
                alive = self._table[self._me].alive
                meta = encode_tags(cast(Mapping[str, str], arguments["tags"]))
                found += self._events_from(replace(alive, meta=meta, incarnation=alive.incarnation + 1))
            elif step.verb == "begin_leave":
                found += self._events_from(LeaveIntent(0, self._me))
        return found

    @singledispatchmethod
    def _events_from(self, _message: object) -> Iterator[MemberEvent]:
        """Yield the member events that a message implies. Most message types imply none."""
        yield from ()

    @_events_from.register
    def _user(self, message: UserMessage) -> Iterator[MemberEvent]:
        intent = decode_serf(message.payload)
        if isinstance(intent, LeaveIntent):
            yield from self._events_from(intent)

    @_events_from.register
    def _row(self, row: NodeState) -> Iterator[MemberEvent]:
        alive = Alive(row.incarnation, row.name, row.addr, row.port, row.meta, row.versions)
        if row.name not in self._table or row.state is MemberState.ALIVE:
            yield from self._alive(alive)
        if row.state is MemberState.LEFT:
            yield from self._dead(Dead(row.incarnation, row.name, row.name))
        elif row.state is not MemberState.ALIVE:
            yield from self._suspect(Suspect(row.incarnation, row.name, ""))

    @_events_from.register
    def _alive(self, alive: Alive) -> Iterator[MemberEvent]:
        old = self._table.get(alive.node)
        if old is not None and alive.incarnation <= old.alive.incarnation:
            return
        if old is None or old.status in GONE:
            yield MemberJoined(self._replace_member(alive, MemberStatus.ALIVE))
            return
        member = self._replace_member(alive, old.status)
        if self._accusers.pop(alive.node, None) is not None:
            yield SuspicionRefuted(member, Evidence(reporter=alive.node, incarnation=alive.incarnation))
        if (alive.addr, alive.port, alive.meta) != (old.alive.addr, old.alive.port, old.alive.meta):
            yield MemberUpdated(member)

    @_events_from.register
    def _suspect(self, suspect: Suspect) -> Iterator[MemberEvent]:
        member = self._accused(suspect)
        if member is None:
            return
        accusers = self._accusers.setdefault(suspect.node, [])
        if suspect.reporter in accusers or (accusers and not suspect.reporter):
            return  # a duplicate, or a push/pull (which names no accuser)
        accusers.append(suspect.reporter)
        evidence = self._evidence(suspect, accusers)
        if len(accusers) == 1:
            yield MemberSuspected(member, suspect.reporter, evidence)
        else:
            yield SuspicionConfirmed(member, evidence)

    @_events_from.register
    def _dead(self, dead: Dead) -> Iterator[MemberEvent]:
        member = self._accused(dead)
        if member is None:
            return
        accusers = self._accusers.pop(dead.node, [])
        if dead.reporter == dead.node or member.status is MemberStatus.LEAVING:
            yield MemberLeft(self._replace_member(member.alive, MemberStatus.LEFT))
        else:
            yield MemberFailed(
                self._replace_member(member.alive, MemberStatus.FAILED), self._evidence(dead, accusers)
            )

    @_events_from.register
    def _leaving(self, intent: LeaveIntent) -> Iterator[MemberEvent]:
        member = self._table.get(intent.node)
        if member is not None and member.status is MemberStatus.ALIVE:
            yield MemberLeaving(self._replace_member(member.alive, MemberStatus.LEAVING))
        elif member is not None and member.status is MemberStatus.FAILED:
            yield MemberLeft(self._replace_member(member.alive, MemberStatus.LEFT))

    def _accused(self, message: Suspect | Dead) -> SerfMember | None:
        """Return the accused member, or None if the member is unknown, is gone or has refuted `message`."""
        member = self._table.get(message.node)
        if member is None or member.status in GONE or message.incarnation < member.alive.incarnation:
            return None
        return member

    def _evidence(self, message: Suspect | Dead, accusers: Sequence[str]) -> Evidence:
        first, confirmers = "".join(accusers[:1]), tuple(accusers[1:])
        sender = self._origin.sender
        names = (member.name for member in self._table.values() if str(member.address) == sender)
        origin = replace(self._origin, sender=next(names, sender))
        return Evidence(message.reporter, first, confirmers, origin=origin, incarnation=message.incarnation)

    def _replace_member(self, alive: Alive, status: MemberStatus) -> SerfMember:
        """Replace a member's table entry and return the new one.

        The old entry is not modified, because an earlier event may refer to it.
        """
        old = self._table.get(alive.node)
        since = old.changed_at if old is not None and old.status is status else self._now
        member = self._table[alive.node] = SerfMember(alive, status, 0, since)
        return member
