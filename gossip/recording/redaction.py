"""Keeps encryption keys out of recordings.

Serf sends keys in internal queries and their responses (Serf `keymanager.go`). This module replaces those
payloads with zero bytes. A response does not say which kind of query it answers, so all response payloads are
replaced.

Redaction does not affect a replay, because the node never inspects these payloads. The only internal query
that the node reads is the name conflict query, which contains just a member name and is left intact. Payload
lengths are preserved, because they determine which messages share a packet.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from msgspec.structs import replace

from gossip.errors import RemoteProtocolError
from gossip.serf.queries import INTERNAL_PREFIX, IncomingQuery, QueryRequest
from gossip.serf.query_exchange import CONFLICT_QUERY
from gossip.wire.messages import MessageType
from gossip.wire.query_codec import decode_relay, encode_relay
from gossip.wire.serf_codec import decode_serf, decode_serf_gossip, encode_serf
from gossip.wire.serf_messages import Query, QueryResponse, SerfMessageType

USER = bytes((MessageType.USER,))
_Query = TypeVar("_Query", QueryRequest, IncomingQuery)


def redacted(part: bytes) -> bytes:
    """Return a memberlist message with any keys removed. Redacting it again has no further effect."""
    return USER + redacted_payload(part[1:]) if part[:1] == USER else part


def redacted_payload(payload: bytes) -> bytes:
    """Return a Serf message with any keys removed."""
    kind = payload[0] if payload else 0
    if kind < SerfMessageType.QUERY:
        return payload
    try:
        if kind == SerfMessageType.QUERY:
            return _redacted_encoded_query(payload)
        message = decode_serf(payload)
    except RemoteProtocolError:
        return payload[:1]  # keep only the type byte, so that the message is still malformed on replay
    if isinstance(message, QueryResponse):
        return encode_serf(replace(message, payload=_zeroed(message.payload))) if message.payload else payload
    if kind == SerfMessageType.RELAY:
        return _redacted_relay(payload)
    return payload[:1]


def redacted_query(query: _Query) -> _Query:
    """Return an outgoing or received query with any keys removed."""
    return replace(query, payload=_zeroed(query.payload)) if _may_hold_key(query.name) else query


def _may_hold_key(name: str) -> bool:
    return name.startswith(INTERNAL_PREFIX) and name != CONFLICT_QUERY


def _zeroed(payload: bytes) -> bytes:
    return bytes(len(payload))


HIDDEN: dict[str, dict[str, Callable[..., object]]] = {
    "receive_user_message": {"payload": redacted_payload},
    "query": {"request": redacted_query},
    "respond": {"query": redacted_query, "payload": _zeroed},
}
"""The redaction function for each argument that may contain a key, by method name and argument name."""


def _redacted_relay(payload: bytes) -> bytes:
    try:
        relay = decode_relay(payload[1:])
    except RemoteProtocolError:
        return payload[:1]
    encoded = encode_relay(replace(relay, message=redacted_payload(relay.message)))
    return payload[:1] + encoded


def _redacted_encoded_query(payload: bytes) -> bytes:
    query = decode_serf_gossip(payload)
    assert isinstance(query, Query)
    if not _may_hold_key(query.name) or not query.payload:
        return payload
    zeroed = encode_serf(replace(query, payload=bytes(len(query.payload))))
    excess = len(payload) - len(zeroed)  # a peer may encode integers in more bytes than necessary
    if excess <= 0:
        return zeroed
    return encode_serf(replace(query, payload=bytes(len(query.payload) + excess)))
