"""Decides who may use each RPC command and HTTP route of an agent. Pure.

A command or route that `REQUIRED` does not list needs the highest level. No HTTP client has that level, so
a new route is closed until it is listed.
"""

from enum import IntEnum

from gossip.drain.health_query import FACTS, HEALTH, HOST_HEALTH
from gossip.drain.protocol import TAG
from gossip.ipc.protocol import Command
from gossip.ipc.query_bodies import SendQuery
from gossip.serf.query_exchange import PING_QUERY


class Access(IntEnum):
    """What a client may do. Each level includes the lower levels."""

    PROBE = 0
    """Learn that the agent runs. A client at a public address has this level, unless it has the secret."""
    READ = 1
    """See the members, the events and the log. Every local user has this level."""
    CHANGE = 2
    """Change tags and members, and run handlers. The agent's group and private hosts have this level."""
    KEYS = 3
    """See and change the encryption keys. Root, the agent's user and the token's holders have this level."""


REQUIRED: dict[str, Access] = {
    Command.HANDSHAKE: Access.PROBE,
    Command.AUTH: Access.PROBE,
    Command.MEMBERS: Access.READ,
    Command.MEMBERS_FILTERED: Access.READ,
    Command.STATS: Access.READ,
    Command.STREAM: Access.READ,
    Command.MONITOR: Access.READ,
    Command.STOP: Access.READ,
    Command.GET_COORDINATE: Access.READ,
    Command.EXPLAIN: Access.READ,
    Command.DOCTOR: Access.READ,
    Command.OVERVIEW: Access.READ,
    Command.NOTES: Access.READ,
    Command.JOIN: Access.CHANGE,
    Command.LEAVE: Access.CHANGE,
    Command.FORCE_LEAVE: Access.CHANGE,
    Command.TAGS: Access.CHANGE,
    Command.EVENT: Access.CHANGE,
    Command.QUERY: Access.CHANGE,  # but see `_only_reads`
    Command.RESPOND: Access.CHANGE,
    Command.RELOAD: Access.CHANGE,
    Command.INSTALL_KEY: Access.KEYS,
    Command.USE_KEY: Access.KEYS,
    Command.REMOVE_KEY: Access.KEYS,
    Command.LIST_KEYS: Access.KEYS,
    "GET /healthz": Access.PROBE,
    "GET /readyz": Access.PROBE,
    "GET /": Access.READ,
    "GET /metrics": Access.READ,
    "GET /v1/": Access.READ,  # and all paths below, because a host program adds its own sections
}
"""The level that each RPC command and each HTTP route needs."""

_API = "/v1/"
_STATUS_QUERIES = ((HEALTH, b""), (HOST_HEALTH, b""), (HOST_HEALTH, FACTS))
"""The names and payloads of the queries that ``gossip status`` and ``gossip top`` send."""


def command_access(command: str, body: object) -> Access:
    """Return the level that an RPC request needs."""
    if isinstance(body, SendQuery) and _only_reads(body):
        return Access.READ
    return REQUIRED.get(command, max(Access))


def route_access(method: str, path: str) -> Access:
    """Return the level that an HTTP request needs."""
    if method == "HEAD":
        method = "GET"
    if path.startswith(_API):
        path = _API
    return REQUIRED.get(f"{method} {path}", max(Access))


def _only_reads(query: SendQuery) -> bool:
    """Return whether `query` is a ping, or a fixed query for the load balancers' status.

    Any other query could pass the sender's text to the event handlers of all members.
    """
    if query.name == PING_QUERY:
        return not query.payload
    is_for_balancers = (query.tags or {}).get(TAG) == ".+"
    return is_for_balancers and (query.name, query.payload) in _STATUS_QUERIES
