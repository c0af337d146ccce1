"""One client of the IPC: handshake, auth, and its requests in order (docs/protocol 6.1-6.4).

The requests of a connection are carried out strictly one after the other; records of its subscriptions may
come in between, each written as a whole.
"""

import hmac
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from gossip.agent.agent import Agent
from gossip.agent.ipc.commands import COMMANDS, KEY_COMMANDS, CommandError
from gossip.agent.ipc.peer_user import peer_uid
from gossip.agent.ipc.subscriptions import EventFeed, EventStream, Monitor, QuerySubscription, Subscription
from gossip.agent.node.connection_limits import ConnectionLimits, ConnectionSlot
from gossip.errors import GossipError, LocalProtocolError, RemoteProtocolError
from gossip.ipc.bodies import Auth, Handshake, MonitorLevel, StopRequest, StreamFilter
from gossip.ipc.events import EventFilter
from gossip.ipc.protocol import (
    AUTH_REFUSED,
    AUTHENTICATION_REQUIRED,
    DUPLICATE_HANDSHAKE,
    HANDSHAKE_REQUIRED,
    INTERNAL_QUERY,
    INVALID_FILTER,
    IPC_VERSION,
    LOG_LEVELS,
    MONITOR_EXISTS,
    NO_SUCH_QUERY,
    STREAM_EXISTS,
    UNKNOWN_LOG_LEVEL,
    UNSUPPORTED_COMMAND,
    UNSUPPORTED_VERSION,
    Command,
    IpcRequest,
    RequestReader,
    encode_response,
)
from gossip.ipc.query_bodies import KeyReport, SendQuery, SendResponse
from gossip.serf.queries import INTERNAL_PREFIX, IncomingQuery, QueryRequest
from gossip.serf.query_exchange import PING_QUERY
from gossip.wire.object_reader import CHUNK_BYTES

AUTH_TIMEOUT = 10.0
"""Seconds that a client may take for its handshake and, if required, its token."""
MAX_WRONG_TOKENS = 3
"""Wrong tokens on one connection before it is closed."""
MAX_SUBSCRIPTIONS = 64
"""Streams and monitors of one connection."""
MAX_ASKED_QUERIES = 1024
"""Queries that one connection may still answer; beyond that, the oldest is forgotten."""
WRITE_TIMEOUT = 60.0
"""Seconds that a client may take to read one answer or record before its connection is closed."""
LEAVE_ANSWER_TIMEOUT = 2.0
"""Seconds that a client may take to read the answer to `leave`; then the agent stops."""
KEYS_DENIED = (
    "permission denied: key operations need root or the agent's user on the agent's host (try sudo), "
    "or an agent with an RPC token"
)


class IpcConnection:
    """One client."""

    def __init__(
        self,
        agent: Agent,
        stream: trio.SocketStream,
        place: ConnectionSlot,
        limits: ConnectionLimits,
        feed: EventFeed,
        delay_refusal: Callable[[], Awaitable[None]],
    ) -> None:
        """Serve the client of `stream`, which has a `place` within `limits`.

        Its streams get their events from `feed`; `delay_refusal` is awaited before a wrong token is refused.
        """
        self._agent = agent
        self._stream = stream
        self._place = place
        self._limits = limits
        self._feed = feed
        self._delay_refusal = delay_refusal
        self._writing = trio.Lock()
        self._is_receiving = False
        self._has_shaken_hands = False
        self._is_authenticated = not self._agent.config.rpc_auth
        self._wrong_tokens = 0
        self._opened = trio.current_time()
        self._subscriptions: list[Subscription] = []
        self._session: dict[str, Callable[[IpcRequest], str]] = {
            Command.HANDSHAKE: self._shake_hands,
            Command.AUTH: self._authenticate,
            Command.STREAM: self._open_stream,
            Command.MONITOR: self._open_monitor,
            Command.STOP: self._stop,
            Command.QUERY: self._open_query,
            Command.RESPOND: self._respond,
        }
        self._asked: dict[int, IncomingQuery] = {}  # queries delivered by streams, by number
        self._last_number = 0

    async def run(self) -> None:
        """Answer requests until the client leaves.

        Raises:
            ExceptionGroup: of `RemoteProtocolError`, it sent something that ends the conversation; of
                `trio.TooSlowError`, it did not read.
        """
        async with trio.open_nursery() as nursery:
            try:
                await self._answer_all(nursery)
            except trio.BrokenResourceError:
                pass  # the client is gone, possibly in the middle of an answer
            finally:
                nursery.cancel_scope.cancel()
                for subscription in list(self._subscriptions):
                    self._drop(subscription)

    async def _answer_all(self, nursery: trio.Nursery) -> None:
        reader = RequestReader()
        while chunk := await self._receive():
            reader.receive_data(chunk)
            while (request := reader.next_request()) is not None:
                self._place.since = None
                await self._answer(request, nursery)

    async def _receive(self) -> bytes:
        """Return the client's next bytes; a client that only listens keeps its place."""
        place = self._place
        place.standing = int(self._is_known)
        place.since = None if self._subscriptions else trio.current_time()
        deadline = inf if self._is_known else self._opened + AUTH_TIMEOUT
        self._is_receiving = True
        with trio.move_on_at(deadline):
            chunk = bytes(await self._stream.receive_some(CHUNK_BYTES))
            self._is_receiving = False
            return chunk
        raise RemoteProtocolError(f"no handshake, or no token, within {AUTH_TIMEOUT:g} s")

    @property
    def _is_known(self) -> bool:
        return self._has_shaken_hands and self._is_authenticated

    async def _answer(self, request: IpcRequest, nursery: trio.Nursery) -> None:
        if (denial := self._denial(request)) is not None:
            await self._write(encode_response(request, error=denial))
            if denial == AUTHENTICATION_REQUIRED:
                return
            raise RemoteProtocolError(f"{denial} ({request.command[:64]!r})")
        if (session := self._session.get(request.command)) is not None:
            error = session(request)
            if error == AUTH_REFUSED:
                await self._refuse_token()
            await self._write(encode_response(request, error=error))
            self._start_pumps(nursery)
            return
        if request.command == Command.LEAVE:
            await self._leave(request)
        else:
            await self._write(await self._carry_out(request))

    async def _refuse_token(self) -> None:
        """Wait; close the connection of a client that keeps guessing."""
        self._wrong_tokens += 1
        self._place.since = self._opened
        await self._delay_refusal()
        if self._wrong_tokens > MAX_WRONG_TOKENS:
            raise RemoteProtocolError(f"more than {MAX_WRONG_TOKENS} wrong tokens")

    async def _leave(self, request: IpcRequest) -> None:
        """Leave, answer, and stop the agent, even if no client waits for the answer or reads it."""
        try:
            answer = await self._carry_out(request)
            with trio.move_on_after(LEAVE_ANSWER_TIMEOUT):
                await self._write(answer)
        finally:
            self._agent.stop()

    async def _carry_out(self, request: IpcRequest) -> bytes:
        if request.command in KEY_COMMANDS and not await self._may_manage_keys():
            return encode_response(request, error=KEYS_DENIED, body=KeyReport())  # Serf's client reads a body
        try:
            return encode_response(request, body=await COMMANDS[request.command](self._agent, request))
        except CommandError as error:
            return encode_response(request, error=str(error), body=error.body)

    async def _may_manage_keys(self) -> bool:
        """Return whether the client has presented the token, or runs as root or as the agent's user."""
        if self._agent.config.rpc_auth:
            return self._is_authenticated
        return await peer_uid(self._stream.socket) in (0, os.geteuid())

    def _denial(self, request: IpcRequest) -> str | None:
        """Return why `request` is refused unexamined."""
        command = request.command
        if not self._has_shaken_hands and command != Command.HANDSHAKE:
            return HANDSHAKE_REQUIRED
        if not self._is_authenticated and command not in (Command.HANDSHAKE, Command.AUTH):
            return AUTHENTICATION_REQUIRED
        if command not in self._session and command not in COMMANDS:
            return UNSUPPORTED_COMMAND
        return None

    # --- commands that concern this connection: each returns the error to answer, or nothing --------------

    def _shake_hands(self, request: IpcRequest) -> str:
        assert isinstance(request.body, Handshake)
        if request.body.version != IPC_VERSION:
            return UNSUPPORTED_VERSION
        if self._has_shaken_hands:
            return DUPLICATE_HANDSHAKE
        self._has_shaken_hands = True
        return ""

    def _authenticate(self, request: IpcRequest) -> str:
        assert isinstance(request.body, Auth)
        given, wanted = (_as_bytes(key) for key in (request.body.auth_key, self._agent.config.rpc_auth))
        if not hmac.compare_digest(given, wanted):
            return AUTH_REFUSED
        self._is_authenticated = True
        return ""

    def _open_stream(self, request: IpcRequest) -> str:
        assert isinstance(request.body, StreamFilter)
        if self._has_stream(request.seq):
            return STREAM_EXISTS
        try:
            wanted = EventFilter.parse(request.body.type)
        except ValueError:
            return INVALID_FILTER
        stream = EventStream(request.seq, wanted, self._number)
        self._subscriptions.append(stream)
        self._feed.add(stream)
        return ""

    def _open_monitor(self, request: IpcRequest) -> str:
        assert isinstance(request.body, MonitorLevel)
        level = request.body.log_level.upper()
        if level not in LOG_LEVELS:
            return UNKNOWN_LOG_LEVEL.format(level=level)
        if any(isinstance(subscription, Monitor) for subscription in self._subscriptions):
            return MONITOR_EXISTS
        if self._has_stream(request.seq):
            return STREAM_EXISTS
        self._subscriptions.append(Monitor(request.seq, self._agent.ring, level))
        return ""

    def _open_query(self, request: IpcRequest) -> str:
        wanted = request.body
        assert isinstance(wanted, SendQuery)
        is_ping = wanted.name == PING_QUERY and not wanted.payload
        if wanted.name.startswith(INTERNAL_PREFIX) and not is_ping:
            return INTERNAL_QUERY
        query = QueryRequest(
            name=wanted.name,
            payload=wanted.payload,
            nodes=wanted.nodes,
            tags=wanted.tags or {},
            wants_acks=wanted.wants_acks,
            relay_factor=wanted.relay_factor,
            timeout=wanted.timeout_ns / 1e9 or None,
        )
        subscription = QuerySubscription(request.seq)
        try:
            subscription.token = self._agent.queries.ask(query, subscription.listen)
        except LocalProtocolError as error:
            return str(error)
        self._subscriptions.append(subscription)
        return ""

    def _number(self, query: IncomingQuery) -> int:
        """Return the number under which the client may answer a query, until its deadline."""
        now = trio.current_time()
        for number in [number for number, asked in self._asked.items() if asked.deadline < now]:
            del self._asked[number]
        if len(self._asked) >= MAX_ASKED_QUERIES:
            del self._asked[next(iter(self._asked))]
        self._last_number += 1
        self._asked[self._last_number] = query
        return self._last_number

    def _respond(self, request: IpcRequest) -> str:
        assert isinstance(request.body, SendResponse)
        query = self._asked.get(request.body.id)
        if query is None:
            return NO_SUCH_QUERY
        try:
            self._agent.queries.respond(query, request.body.payload)
        except GossipError as error:  # also of the member that asked: it may have given an impossible address
            return f"failed to respond to key query: {error}"  # the text of Serf 0.9.4 for any query
        return ""

    def _stop(self, request: IpcRequest) -> str:
        assert isinstance(request.body, StopRequest)
        for subscription in [each for each in self._subscriptions if each.seq == request.body.seq]:
            self._drop(subscription)
        return ""

    # --- parts of the above -------------------------------------------------------------------------------

    def _has_stream(self, seq: int) -> bool:
        """Tell whether there is a stream or monitor `seq`, or no room for one; queries end by themselves."""
        taken = [each.seq for each in self._subscriptions if not isinstance(each, QuerySubscription)]
        return seq in taken or len(taken) >= MAX_SUBSCRIPTIONS

    def _start_pumps(self, nursery: trio.Nursery) -> None:
        """Start a subscription whose answer has just been written: records must not precede it."""
        for subscription in self._subscriptions:
            if not subscription.is_pumped:
                subscription.is_pumped = True
                nursery.start_soon(self._pump, subscription)

    async def _pump(self, subscription: Subscription) -> None:
        with suppress(trio.BrokenResourceError):  # the reading side notices on its own
            await subscription.pump(self._write)
        self._drop(subscription)

    def _drop(self, subscription: Subscription) -> None:
        if subscription not in self._subscriptions:
            return
        self._subscriptions.remove(subscription)
        if self._is_receiving and not self._subscriptions:
            self._place.since = trio.current_time()
        if isinstance(subscription, EventStream):
            self._feed.remove(subscription)
        elif isinstance(subscription, QuerySubscription):
            self._agent.queries.forget(subscription.token)
        subscription.close()

    async def _write(self, data: bytes) -> None:
        place, limits = self._place, self._limits
        limits.hold(place, len(data))
        place.since, before = trio.current_time(), place.since
        try:
            async with self._writing:
                with trio.fail_after(WRITE_TIMEOUT):  # not while another answer is being read
                    await self._stream.send_all(data)
        finally:
            limits.hold(place, -len(data))
            place.since = before


def _as_bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
