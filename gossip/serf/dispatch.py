"""Decodes Serf's messages and dispatches them by type (docs/protocol 5.1).

Serf's messages travel inside memberlist's "user" messages. There are three groups:

- Intents, user events and queries are gossiped. A new one is rebroadcast unchanged. Decoding is cached,
  because gossip delivers the same bytes many times.
- Query responses and relay messages are sent directly to this node.
- The remaining types occur only inside other messages, never on their own.
"""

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
    QueryResponse,
    SerfMessage,
    SerfMessageType,
    UserEvent,
)

MAX_MESSAGE_BYTES = 2**16
"""Maximum size of a Serf message. Every datagram fits within this limit.

The limit matters for streams, which could otherwise deliver eight megabytes of nested maps.
"""
FIRST_DIRECT_TYPE = int(SerfMessageType.QUERY_RESPONSE)
"""The message types from this one on are never gossiped."""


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
        if payload and payload[0] >= FIRST_DIRECT_TYPE:
            self._receive_direct(decode_serf(payload))
        else:
            self._receive_gossip(payload, now)

    def _receive_gossip(self, payload: bytes, now: float) -> None:
        message = decode_serf_gossip(payload)  # raises for a push/pull state, which is not gossip
        if isinstance(message, UserEvent):
            is_new = self._events.deliver(message)
            queue = self._broadcasts.events
        elif isinstance(message, JoinIntent):
            is_new = self._intents.receive_join(message, now)
            queue = self._broadcasts.intents
        elif isinstance(message, LeaveIntent):
            is_new = self._intents.receive_leave(message, now)
            queue = self._broadcasts.intents
        else:
            is_new = self._queries.receive(message, now)
            queue = self._broadcasts.queries
        if is_new:
            self._broadcasts.send(queue, payload)

    def _receive_direct(self, message: SerfMessage) -> None:
        if isinstance(message, QueryResponse):
            self._queries.receive_response(message)
        elif isinstance(message, OtherSerfMessage) and message.kind is SerfMessageType.RELAY:
            self._queries.forward(message.body)
