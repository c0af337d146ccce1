"""`AgentClient`: the blocking Python API for a program that runs next to an agent.

The client keeps no connection between calls: each call opens a `gossip.ipc.client.Client` and closes it
again. Threads and forked processes therefore have nothing to share, and a call after a restart of the agent
needs no recovery.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager

from gossip.errors import ConfigError, RemoteProtocolError
from gossip.ipc.address import ADDRESS_VARIABLES, AUTH_VARIABLES, DEFAULT_ADDRESS, parse_agent_address
from gossip.ipc.bodies import Member, MemberList, StreamEvent
from gossip.ipc.client import AgentClosedError, Client, Timeouts
from gossip.ipc.events import MEMBER_EVENTS, USER
from gossip.ipc.fields import number
from gossip.ipc.query_bodies import SendEvent, SendQuery
from gossip.public_values import (
    QUERY_TIMEOUT,
    Event,
    MemberSnapshot,
    check_message,
    count_recipients,
    initial_events,
    query_request,
    text_tags,
)
from gossip.serf.effects import UserEventReceived
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import pack_tags
from gossip.settings.duration import MAX_SECONDS
from gossip.settings.lenient import bare, quoted
from gossip.wire.messages import Alive
from gossip.wire.serf_messages import UserEvent

RESPONSE_TIMEOUT = 5.0
"""Default seconds that the client waits for the connection, and for each response of the agent."""
_EVENT_CLASSES = {kind: event_class for event_class, kind in MEMBER_EVENTS.items()}


class AgentClient:
    """A client of a running gossip or Serf agent. Threads and forked processes can share one instance.

    Every method can raise `AgentUnreachableError`, if the agent is not running or does not respond in time,
    and `CommandRefusedError`, if the agent rejects the request.
    """

    def __init__(
        self, address: str | None = None, *, auth: str | None = None, timeout: float = RESPONSE_TIMEOUT
    ) -> None:
        """Check the arguments, without contacting the agent.

        `address` and `auth` have the same defaults as ``--rpc-addr`` and ``--rpc-auth`` of the commands.

        Raises:
            ConfigError: `address` is malformed, or `timeout` is not a positive number of seconds.
        """
        self._address = address or _from_environment(ADDRESS_VARIABLES) or DEFAULT_ADDRESS
        self._auth = _from_environment(AUTH_VARIABLES) if auth is None else auth
        self._timeout = timeout
        parse_agent_address(self._address)
        if not isinstance(timeout, int | float) or not 0 < timeout <= MAX_SECONDS:
            raise ConfigError(f"timeout: expected a positive number of seconds, got {quoted(timeout)}")

    def members(self) -> list[SerfMember]:
        """Return all members that the agent knows. Failed and left members are included."""
        with self._connect() as connection:
            return _members(connection)

    def update_tags(self, tags: Mapping[str, str | int] = {}, *, remove: Iterable[str] = ()) -> None:
        """Set `tags` on the agent, and remove the tags named in `remove`. Other tags stay as they are."""
        names = (remove,) if isinstance(remove, str) else tuple(remove)
        texts = text_tags(tags)
        with self._connect() as connection:
            connection.change_tags(texts, delete=names, wait=False)

    def send_event(self, name: str, payload: bytes = b"", *, coalesce: bool = True) -> None:
        """Send a user event to all members; see `Agent.send_event`."""
        check_message(name, payload)
        with self._connect() as connection:
            connection.send_event(name, bytes(payload), coalesce=coalesce)

    def query(
        self,
        name: str,
        payload: bytes = b"",
        *,
        nodes: Iterable[str] = (),
        tags: Mapping[str, str] = {},
        timeout: float = QUERY_TIMEOUT,
    ) -> dict[str, bytes]:
        """Send a query and return the responses by member name; see `Agent.query`."""
        request = query_request(name, payload, nodes, tags, timeout)
        seconds = request.timeout or 0.0
        body = SendQuery(
            name,
            request.payload,
            request.nodes,
            request.tags,
            wants_acks=False,
            timeout_ns=int(seconds * 1e9),
        )
        responses = {}
        with self._connect(cluster_time=seconds) as connection:
            recipients = count_recipients(request, _members(connection))
            if not recipients:
                return {}
            for record in connection.query(body):
                responses[record.origin] = record.payload
                if len(responses) >= recipients:
                    break
        return responses

    @contextmanager
    def events(self) -> Iterator[Iterator[Event]]:
        """Subscribe to cluster events. The result yields the current members first, and then every change.

        The subscription has its own connection, so use it in one thread. If the agent stops, the iterator
        raises `AgentUnreachableError`.
        """
        with self._connect() as connection:
            # Subscribe before listing, so that no change is missed.
            connection.stream(",".join((*_EVENT_CLASSES, USER)))
            yield _events(connection, _members(connection))

    def _connect(self, cluster_time: float = 0.0) -> Client:
        """Open a connection. `cluster_time` is how long the agent itself will wait for other members."""
        seconds = self._timeout
        timeouts = Timeouts(connect=seconds, write=seconds, answer=seconds, cluster=seconds + cluster_time)
        return Client(self._address, auth_key=self._auth, timeouts=timeouts)


def _from_environment(variables: Iterable[str]) -> str:
    """Return the value of the first of `variables` that is set, or ""."""
    values = (bare(os.environ.get(name, "")) for name in variables)
    return next(filter(None, values), "")


def _members(connection: Client) -> list[SerfMember]:
    return [_snapshot(member) for member in connection.members()]


def _snapshot(member: Member) -> SerfMember:
    status = MemberStatus.__members__.get(member.status.upper())
    if status is None:
        raise RemoteProtocolError(
            f"member {quoted(member.name)} has the unknown status {quoted(member.status)}"
        )
    meta = pack_tags(member.tags)
    return MemberSnapshot(Alive(0, member.name, member.addr, member.port, meta, b""), status)


def _events(connection: Client, members: Iterable[SerfMember]) -> Iterator[Event]:
    yield from initial_events(members)
    for pushed in connection.records():
        if isinstance(pushed.record, StreamEvent):
            yield from _decode_events(pushed.record)
    raise AgentClosedError(f"agent at {connection.address} closed the connection")


def _decode_events(record: StreamEvent) -> Iterator[Event]:
    """Yield the events in one record of an event stream. A record can describe several members."""
    if record.event == USER:
        sent = SendEvent.from_fields(record.fields)
        ltime = number(record.fields, "LTime")
        yield UserEventReceived(UserEvent(ltime, sent.name, sent.payload, sent.coalesce))
    elif record.event in _EVENT_CLASSES:
        for member in MemberList.from_fields(record.fields).members:
            yield _EVENT_CLASSES[record.event](_snapshot(member))
