"""Sends queries and handles received ones (Serf `serf.go`, Query and handleQuery).

A query is gossiped to all members, and each member that matches its filters replies directly to the sender.
`QueryExchange` coordinates three components:

- `Queries` detects duplicate queries.
- `OpenQueries` collects the replies to queries that this node has sent.
- `Answers` sends this node's acks and responses.

Internal queries that need only the member table are handled here. Internal queries about encryption keys are
emitted as effects like any other query, because the keys are held by the agent.
"""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from gossip.errors import LocalProtocolError, RemoteProtocolError
from gossip.serf.answers import Answers
from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect, QueryReceived
from gossip.serf.filters import MAX_EFFORT, effort_of, encode_filters, matches, read_filters
from gossip.serf.open_queries import OpenQueries, default_timeout
from gossip.serf.queries import (
    NO_REBROADCAST,
    WANTS_ACK,
    IncomingQuery,
    Queries,
    QueryRequest,
)
from gossip.serf.roster import Roster
from gossip.serf.tags import decode_tags
from gossip.swim.context import Runtime
from gossip.swim.node import SwimNode
from gossip.swim.piggyback import longest_broadcast
from gossip.wire.messages import USER
from gossip.wire.query_codec import encode_conflict_response
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import Query, QueryResponse

MAX_QUERY_ID = 2**31
"""Exclusive upper bound for random query IDs, as in Serf."""
PING_QUERY = "_serf_ping"
"""Name of the internal query that only requests an ack."""
CONFLICT_QUERY = "_serf_conflict"
"""Name of the internal query that resolves a name conflict: it asks which address the name belongs to."""


class QueryExchange:
    """The entry point for all outgoing and incoming queries of one node."""

    __slots__ = ("_answers", "_config", "_effort", "_emit", "_open", "_rng", "_roster", "_seen", "_swim")

    def __init__(
        self,
        config: SerfConfig,
        swim: SwimNode,
        roster: Roster,
        seen: Queries,
        runtime: Runtime,
        emit: Callable[[Effect], None],
    ) -> None:
        self._config = config
        self._swim = swim
        self._roster = roster
        self._rng = runtime.rng
        self._emit = emit
        self._seen = seen
        self._open = OpenQueries(runtime.deadlines, emit)
        self._answers = Answers(config, swim, self._open)
        self._effort = MAX_EFFORT  # remaining filter budget for the current input

    def begin_input(self) -> None:
        """Reset the relay and filter budgets. Call this before each datagram or stream message."""
        self._effort = MAX_EFFORT
        self._answers.begin_input()

    def ask(self, request: QueryRequest, now: float) -> tuple[bytes, int]:
        """Create a query and handle it locally; return the encoded query to broadcast, and its token.

        Raises:
            LocalProtocolError: the query is too large, its filters are too expensive, or too many queries are
                running; nothing changed.
        """
        self._open.check_room()
        me = self._swim.table.me.alive
        alive = self._roster.count_alive()
        timeout = request.timeout or default_timeout(self._config.swim.gossip_interval, alive)
        query = Query(
            ltime=self._seen.clock.time,
            id=int(self._rng.random() * MAX_QUERY_ID),
            addr=me.addr,
            port=me.port,
            source_node=me.node,
            filters=encode_filters(request.nodes, request.tags),
            flags=WANTS_ACK if request.wants_acks else 0,
            relay_factor=request.relay_factor,
            timeout_ns=int(timeout * 1e9),
            name=request.name,
            payload=request.payload,
        )
        encoded = encode_serf(query)
        limit = self._config.query_size_limit
        if len(encoded) > limit:
            raise LocalProtocolError(f"query exceeds limit of {limit} bytes")
        room = longest_broadcast(self._config.swim) - len(USER)
        if len(encoded) > room:
            raise LocalProtocolError(
                f"query of {len(encoded)} bytes does not fit into a datagram, which holds {room}: "
                "send a shorter payload or fewer filters"
            )
        self.begin_input()
        try:
            self._run_filters(query)
        except RemoteProtocolError as error:
            raise LocalProtocolError(f"cannot query: {error}") from None
        self.begin_input()
        token = self._open.open(query, alive, now)
        self.receive(query, now)
        return encoded, token

    def receive(self, query: Query, now: float) -> bool:
        """Handle a received query; return whether to rebroadcast it.

        A new query is acknowledged and delivered if its filters match this node. It is rebroadcast whether or
        not the filters match.

        Raises:
            RemoteProtocolError: the query's Lamport time is out of range, or its filters are too expensive;
                nothing changed.
        """
        is_for_us = not self._seen.is_known(query) and self._run_filters(query)
        if not self._seen.receive(query):
            return False
        if is_for_us:
            incoming = self._answers.admit(query, now)
            if incoming.name == CONFLICT_QUERY:
                self._answer_conflict(incoming, now)
            elif incoming.name != PING_QUERY:
                self._emit(QueryReceived(incoming))
        return not query.flags & NO_REBROADCAST

    def receive_response(self, response: QueryResponse) -> None:
        """Handle an ack or a response to a query that this node sent. Late replies are dropped."""
        self._open.receive(response)

    def forward(self, body: bytes) -> None:
        """Forward a relayed message to its recipient.

        Raises:
            RemoteProtocolError: the relay message is malformed.
        """
        self._answers.forward(body)

    def respond(self, query: IncomingQuery, payload: bytes, now: float) -> None:
        """Send the response to `query`; see `Answers.respond`."""
        self._answers.begin_input()
        self._answers.respond(query, payload, now)

    def finish(self, token: int) -> None:
        """End an outgoing query whose deadline has passed."""
        self._open.finish(token)

    def _answer_conflict(self, query: IncomingQuery, now: float) -> None:
        """Vote in a name conflict by responding with the address that this node has for the name.

        A node does not vote on its own name.
        """
        name = query.payload.decode("utf-8", "surrogateescape")
        if name == self._swim.table.me.name:
            return
        known = self._roster.describe(name)
        # If the response is too large, retry without the tags, since the vote only needs the address. If it
        # is still too large, do not respond.
        for answer in (known, known and replace(known, tags={})):
            with suppress(LocalProtocolError):
                self._answers.respond(query, encode_conflict_response(answer), now)
                return

    def _run_filters(self, query: Query) -> bool:
        """Return whether the filters of `query` match this member, and charge them to the effort budget.

        Raises:
            RemoteProtocolError: the filters exceed the remaining effort budget.
        """
        if not query.filters:
            return True
        me = self._swim.table.me.alive
        tags = decode_tags(me.meta)
        filters = read_filters(query.filters, self._effort)
        effort = effort_of(filters, tags)
        if effort > self._effort:
            raise RemoteProtocolError("the patterns of the query filters are too complex")
        self._effort -= effort
        return matches(filters, me.node, tags)
