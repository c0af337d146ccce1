"""The bodies of IPC requests, responses and streamed records (docs/protocol 6.3, 6.4).

A *body* is the msgpack map that follows a message's header. The agent and the client encode and decode each
body from the same class declaration (see `gossip.ipc.schema`), so they always agree on its format.
"""

from collections.abc import Mapping
from typing import Annotated, Self

from gossip.errors import RemoteProtocolError
from gossip.ipc.case_bodies import Explain, Explanation
from gossip.ipc.coordinate_bodies import FoundCoordinate, GetCoordinate
from gossip.ipc.doctor_bodies import Diagnosis, Notes
from gossip.ipc.fields import Fields, text, text_map
from gossip.ipc.overview_bodies import Overview
from gossip.ipc.query_bodies import (
    KeyChange,
    KeyReport,
    QueryRecord,
    SendEvent,
    SendQuery,
    SendResponse,
)
from gossip.ipc.reload_bodies import ReloadResult
from gossip.ipc.schema import (
    BYTES,
    EXTRA_FLAG,
    FLAG,
    PORT,
    TAGS,
    TEXT,
    TEXTS,
    U8,
    U64,
    Body,
    IpcField,
    integer,
    listed,
)


class Handshake(Body):
    """The first request on a connection, which states the client's IPC version."""

    version: Annotated[int, IpcField("Version", integer(-(2**31), 2**31 - 1))]


class Auth(Body):
    """A request that authenticates the connection with the agent's shared secret."""

    auth_key: Annotated[str, IpcField("AuthKey", TEXT)]


class JoinRequest(Body):
    """A request to join through any address in `existing`. `replay` asks for events from before the join."""

    existing: Annotated[tuple[str, ...], IpcField("Existing", TEXTS)]
    replay: Annotated[bool, IpcField("Replay", FLAG)] = False


class ForceLeave(Body):
    """A request to mark the failed member `node` as left. `prune` also removes it from the member list."""

    node: Annotated[str, IpcField("Node", TEXT)]
    prune: Annotated[bool, IpcField("Prune", FLAG)] = False


class MemberFilter(Body):
    """Regular expressions that must match a member's entire name, status and tag values.

    An empty `name` or `status` matches every member.
    """

    name: Annotated[str, IpcField("Name", TEXT)] = ""
    status: Annotated[str, IpcField("Status", TEXT)] = ""
    tags: Annotated[Mapping[str, str], IpcField("Tags", TAGS)] = {}
    only_notable: Annotated[bool, IpcField("Notable", EXTRA_FLAG)] = False  # may omit earlier departures


class TagChange(Body):
    """A request to change the agent's tags. The keys in `delete` are removed first, then `tags` are set."""

    tags: Annotated[Mapping[str, str], IpcField("Tags", TAGS)]
    delete: Annotated[tuple[str, ...], IpcField("DeleteTags", TEXTS)] = ()
    no_wait: Annotated[bool, IpcField("NoWait", EXTRA_FLAG)] = False  # respond before the change is gossiped


class StreamFilter(Body):
    """The events to subscribe to: ``*``, or a comma-separated list such as ``member-join,user:deploy``."""

    type: Annotated[str, IpcField("Type", TEXT)]


class MonitorLevel(Body):
    """The lowest log level that a monitor receives. The level is not case-sensitive."""

    log_level: Annotated[str, IpcField("LogLevel", TEXT)]


class StopRequest(Body):
    """A request to end the subscription that was opened with the sequence number `seq`."""

    seq: Annotated[int, IpcField("Stop", U64)]


RequestBody = (
    Handshake | Auth | JoinRequest | ForceLeave | MemberFilter | TagChange | StreamFilter | MonitorLevel
    | StopRequest | SendEvent | SendQuery | SendResponse | KeyChange | Explain | GetCoordinate
)  # fmt: skip


class Member(Body):
    """A member as the agent reports it. `status` is none, alive, leaving, left or failed."""

    name: Annotated[str, IpcField("Name", TEXT)]
    addr: Annotated[bytes, IpcField("Addr", BYTES)]
    port: Annotated[int, IpcField("Port", PORT)]
    tags: Annotated[Mapping[str, str], IpcField("Tags", TAGS)]
    status: Annotated[str, IpcField("Status", TEXT)]
    protocol_min: Annotated[int, IpcField("ProtocolMin", U8)]
    protocol_max: Annotated[int, IpcField("ProtocolMax", U8)]
    protocol_cur: Annotated[int, IpcField("ProtocolCur", U8)]
    delegate_min: Annotated[int, IpcField("DelegateMin", U8)]
    delegate_max: Annotated[int, IpcField("DelegateMax", U8)]
    delegate_cur: Annotated[int, IpcField("DelegateCur", U8)]


class MemberList(Body):
    """The response to the ``members`` and ``members-filtered`` commands."""

    members: Annotated[tuple[Member, ...], IpcField("Members", listed(Member))]


class JoinCount(Body):
    """The response to ``join``: the number of addresses that were contacted successfully."""

    num: Annotated[int, IpcField("Num", integer(0, 2**31 - 1))]


class Stats(Body):
    """The response to ``stats``: named values, grouped in sections such as agent, runtime, serf and tags."""

    sections: Mapping[str, Mapping[str, str]]

    @classmethod
    def from_fields(cls, fields: Fields) -> Self:
        """Build the body from a decoded map."""
        return cls({section: text_map(fields, section) for section in fields})

    def to_fields(self) -> Fields:
        """Return the body as a map for encoding."""
        return {section: dict(values) for section, values in self.sections.items()}


class LogLine(Body):
    """A record of a ``monitor`` subscription: one log line, without its newline."""

    log: Annotated[str, IpcField("Log", TEXT)]


class StreamEvent(Body):
    """A record of a ``stream`` subscription: the event type, such as ``member-join``, and its fields.

    Each event type has different fields, and an agent may send types that this client does not know. The
    fields are therefore kept as they were received, including the `Event` field that holds the type.
    """

    event: str
    fields: Fields

    @classmethod
    def from_fields(cls, fields: Fields) -> Self:
        """Build the body from a decoded map."""
        event = text(fields, "Event")
        if not event:
            raise RemoteProtocolError("stream record has no event type")
        return cls(event, fields)

    def to_fields(self) -> Fields:
        """Return the body as a map for encoding."""
        return self.fields


ResponseBody = (
    MemberList
    | JoinCount
    | Stats
    | KeyReport
    | Explanation
    | FoundCoordinate
    | Diagnosis
    | Overview
    | ReloadResult
    | Notes
)
Record = LogLine | StreamEvent | QueryRecord
