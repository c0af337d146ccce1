"""The bodies of the cluster-wide commands: user events, queries and keys (docs/protocol 6.3, 6.4)."""

from collections.abc import Mapping
from typing import Annotated

from gossip.ipc.fields import Fields, as_fields, number
from gossip.ipc.schema import (
    BYTES,
    FLAG,
    PAYLOAD,
    TAGS,
    TEXT,
    TEXTS_OR_NIL,
    U8,
    U64,
    Body,
    IpcField,
    IpcType,
    integer,
    nullable,
)


def _counts(fields: Fields, key: str) -> dict[str, int]:
    counts = as_fields(fields.get(key))
    return {name: number(counts, name) for name in counts}


class SendEvent(Body):
    """A request to send a user event. With `coalesce`, members may report only the newest event per name."""

    name: Annotated[str, IpcField("Name", TEXT)]
    payload: Annotated[bytes, IpcField("Payload", PAYLOAD)] = b""
    coalesce: Annotated[bool, IpcField("Coalesce", FLAG)] = False


class SendQuery(Body):
    """A request to send a query to the cluster. `timeout_ns` is in nanoseconds, or 0 for the default."""

    name: Annotated[str, IpcField("Name", TEXT)]
    payload: Annotated[bytes, IpcField("Payload", PAYLOAD)] = b""
    nodes: Annotated[tuple[str, ...], IpcField("FilterNodes", TEXTS_OR_NIL)] = ()
    tags: Annotated[Mapping[str, str] | None, IpcField("FilterTags", nullable(TAGS))] = None
    wants_acks: Annotated[bool, IpcField("RequestAck", FLAG)] = True
    relay_factor: Annotated[int, IpcField("RelayFactor", U8)] = 0
    timeout_ns: Annotated[int, IpcField("Timeout", integer(0, 2**63 - 1))] = 0


class SendResponse(Body):
    """A request to respond to the query `id`, which arrived on an event stream of this connection."""

    id: Annotated[int, IpcField("ID", U64)]
    payload: Annotated[bytes, IpcField("Payload", BYTES)] = b""


class KeyChange(Body):
    """A request to install, use or remove the base64 `key` on every member."""

    key: Annotated[str, IpcField("Key", TEXT)]


class KeyReport(Body):
    """The response to the key commands: the members' messages, and how many members have each key."""

    # By member name, for members that sent a message.
    messages: Annotated[Mapping[str, str], IpcField("Messages", TAGS)] = {}
    # The number of members, by base64 key.
    keys: Annotated[Mapping[str, int] | None, IpcField("Keys", nullable(IpcType(_counts, dict)))] = None
    num_nodes: Annotated[int, IpcField("NumNodes", U64)] = 0
    num_err: Annotated[int, IpcField("NumErr", U64)] = 0
    num_resp: Annotated[int, IpcField("NumResp", U64)] = 0


class QueryRecord(Body):
    """A record of a ``query`` subscription. `type` is ack, response or done."""

    type: Annotated[str, IpcField("Type", TEXT)]
    origin: Annotated[str, IpcField("From", TEXT)] = ""
    payload: Annotated[bytes, IpcField("Payload", PAYLOAD)] = b""
