"""Builds the environment variables and standard input of a handler script, as Serf does (docs/protocol 7)."""

import re
from collections.abc import Mapping

from msgspec import Struct

from gossip.agent.coalesce import MemberChanges
from gossip.ipc.bodies import Member
from gossip.serf.queries import IncomingQuery
from gossip.serving.batches import collect_in_batches
from gossip.wire.address import unpack_address
from gossip.wire.serf_messages import UserEvent

_NOT_IN_VARIABLE = re.compile(r"[^A-Z0-9_]")


class Invocation(Struct, frozen=True):
    """The input for one run of a script."""

    kind: str
    name: str  # the name of a user event or query, otherwise ""
    variables: dict[str, str]
    stdin: bytes
    query: IncomingQuery | None = None  # the script's output is sent as the response


def self_variables(name: str, tags: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that describe this agent to a script."""
    variables = {"SERF_SELF_NAME": name, "SERF_SELF_ROLE": tags.get("role", "")}
    for key, value in tags.items():
        variables["SERF_TAG_" + _NOT_IN_VARIABLE.sub("_", key.upper())] = value
    return variables


async def about_members(change: MemberChanges) -> Invocation:
    """Return the script input for a member event, such as a join or a leave."""
    lines = "".join(await collect_in_batches(map(_line, change.members)))
    return Invocation(change.kind, "", {"SERF_EVENT": change.kind}, lines.encode("utf-8", "surrogateescape"))


def _line(member: Member) -> str:
    tags = ",".join(f"{key}={value}" for key, value in sorted(member.tags.items()))
    host = unpack_address(member.addr, member.port).host
    fields = (_escaped(member.name), host, _escaped(member.tags.get("role", "")), _escaped(tags))
    return "\t".join(fields) + "\n"


def _escaped(text: str) -> str:
    return text.replace("\t", "\\t").replace("\n", "\\n")


def about_event(event: UserEvent) -> Invocation:
    """Return the script input for a user event."""
    variables = {
        "SERF_EVENT": "user",
        "SERF_USER_EVENT": event.name,
        "SERF_USER_LTIME": str(event.ltime),
    }
    return Invocation("user", event.name, variables, _line_of(event.payload))


def about_query(query: IncomingQuery) -> Invocation:
    """Return the script input for a query."""
    variables = {
        "SERF_EVENT": "query",
        "SERF_QUERY_NAME": query.name,
        "SERF_QUERY_LTIME": str(query.ltime),
    }
    return Invocation("query", query.name, variables, _line_of(query.payload), query)


def _line_of(payload: bytes) -> bytes:
    return payload + b"\n" if payload and not payload.endswith(b"\n") else payload
