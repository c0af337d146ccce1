"""Decodes Serf's messages and dispatches them by type (docs/protocol 5.1).

Serf's messages travel inside memberlist's "user" messages. There are three groups:

- Intents, user events and queries are gossiped. A new one is rebroadcast unchanged. Decoding is cached,
  because gossip delivers the same bytes many times.
- Query responses and relay messages are sent directly to this node.
- The remaining types occur only inside other messages, never on their own.
"""

from collections.abc import Callable, Mapping

from msgspec import Struct

from gossip.errors import RemoteProtocolError
from gossip.serf.broadcasts import Broadcasts
from gossip.serf.events import UserEvents
from gossip.serf.intents import Intents
from gossip.serf.query_exchange import QueryExchange
from gossip.wire.serf_codec import decode_serf, decode_serf_gossip
from gossip.wire.serf_messages import (
    JoinIntent,
    LeaveIntent,
    OtherSerfMessage,
    Query,
    QueryResponse,
    SerfMessageType,
    UserEvent,
)

MAX_MESSAGE_BYTES = 2**16
"""Maximum size of a Serf message. Every datagram fits within this limit.

The limit matters for streams, which could otherwise deliver eight megabytes of nested maps.
"""


class UserMessages(Struct, eq=False):
    """Dispatches each Serf message to the handler for its type. `receive` is the only entry point."""

    _intents: Intents
    _events: UserEvents
    _queries: QueryExchange
    _broadcasts: Broadcasts

    def receive(self, payload: bytes, now: float) -> None:
        """Handle one message from a datagram or a stream.

        Raises:
            RemoteProtocolError: the message is invalid; nothing changed.
        """
        if len(payload) > MAX_MESSAGE_BYTES:
            raise RemoteProtocolError(
                f"serf message of {len(payload)} bytes: expected at most {MAX_MESSAGE_BYTES}"
            )
        handle = _HANDLERS.get(payload[0] if payload else -1, UserMessages._ignore)
        handle(self, payload, now)

    def _leave(self, payload: bytes, now: float) -> None:
        intent = decode_serf_gossip(payload)
        assert isinstance(intent, LeaveIntent)
        if self._intents.receive_leave(intent, now):
            self._broadcasts.send(self._broadcasts.intents, payload)

    def _join(self, payload: bytes, now: float) -> None:
        intent = decode_serf_gossip(payload)
        assert isinstance(intent, JoinIntent)
        if self._intents.receive_join(intent, now):
            self._broadcasts.send(self._broadcasts.intents, payload)

    def _event(self, payload: bytes, now: float) -> None:
        event = decode_serf_gossip(payload)
        assert isinstance(event, UserEvent)
        if self._events.deliver(event):
            self._broadcasts.send(self._broadcasts.events, payload)

    def _query(self, payload: bytes, now: float) -> None:
        query = decode_serf_gossip(payload)
        assert isinstance(query, Query)
        if self._queries.receive(query, now):
            self._broadcasts.send(self._broadcasts.queries, payload)

    def _response(self, payload: bytes, now: float) -> None:
        response = decode_serf(payload)
        assert isinstance(response, QueryResponse)
        self._queries.receive_response(response)

    def _relay(self, payload: bytes, now: float) -> None:
        relay = decode_serf(payload)
        assert isinstance(relay, OtherSerfMessage)
        self._queries.forward(relay.body)

    def _state(self, payload: bytes, now: float) -> None:
        decode_serf_gossip(payload)  # always raises, because push/pull state is not a gossip message

    def _ignore(self, payload: bytes, now: float) -> None:
        decode_serf(payload)  # raises for an unknown type


_HANDLERS: Mapping[int, Callable[[UserMessages, bytes, float], None]] = {
    SerfMessageType.LEAVE: UserMessages._leave,
    SerfMessageType.JOIN: UserMessages._join,
    SerfMessageType.PUSH_PULL: UserMessages._state,
    SerfMessageType.USER_EVENT: UserMessages._event,
    SerfMessageType.QUERY: UserMessages._query,
    SerfMessageType.QUERY_RESPONSE: UserMessages._response,
    SerfMessageType.RELAY: UserMessages._relay,
}
