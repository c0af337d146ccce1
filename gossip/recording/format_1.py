"""Converts recordings from format 1, which was written up to commit 931629c, to the current format.

Format 1 differs in three ways:

- Members are stored only inside the serialized node state.
- The arguments of calls, and the fields of their values, are stored by position instead of by name.
- Member events are not stored. They are inferred from the received messages by
  `gossip.recording.infer_events`.

The names and field orders in this module describe the classes as they were in format 1. Do not update them
when the classes change.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import cast

from gossip.recording.events import event_row, member_row, read_member
from gossip.recording.framing import pack_row, unpack_rows
from gossip.recording.infer_events import EventInferrer
from gossip.recording.inputs import EFFECTS, NEXT_DEADLINE, VERBS, StepReader
from gossip.serf.members import MemberStatus, SerfMember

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
