"""Sends acks and responses to queries, and relays them (Serf `serf.go`, handleQuery; `query.go`).

A reply (an ack or a response) is sent directly to the member that sent the query. If the query has a relay
factor, the reply is also sent through that many randomly chosen members, in case the direct packet is lost.

Replies are only sent to the addresses of known members. A query can name any reply address, so without this
rule one forged query would make every member send packets to a third party. As a result, a new member gets
replies only from members that already know about it, and a program that is not a member must send its queries
through the IPC.
"""

from msgspec import Struct

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.open_queries import OpenQueries
from gossip.serf.queries import WANTS_ACK, IncomingQuery
from gossip.swim.member import Member
from gossip.swim.node import SwimNode
from gossip.wire.address import Address, unpack_address
from gossip.wire.messages import MemberState
from gossip.wire.query_codec import RelayedMessage, decode_relay, encode_relay
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import OtherSerfMessage, Query, QueryResponse, SerfMessageType

MAX_UNANSWERED = 1024
"""Maximum number of queries awaiting this node's response. At the limit, the oldest query is dropped."""
MAX_RELAYS = 16
"""Maximum number of relayed replies that a single input (such as one datagram) can cause.

Without a limit, one datagram could carry a hundred queries that each request 255 relays.
"""
RELAYS_SINCE_PROTOCOL = 5
"""The first protocol version that supports relaying."""


class ResponseTooLongError(LocalProtocolError):
    """The response to a query exceeds the size limit. A shorter response can still be sent."""


class Answers(Struct, eq=False):
    """Sends this node's replies to queries: at most one ack and one response per query."""

    _config: SerfConfig
    _swim: SwimNode
    _open_queries: OpenQueries
    strangers: int = 0  # replies and relays dropped because their address is not a member's
    _unanswered: dict[tuple[int, int], None] = {}  # keys are (Lamport time, query ID), oldest first
    _relays_left: int = MAX_RELAYS

    def begin_input(self) -> None:
        """Reset the relay budget. Call this before each datagram, stream message or local response."""
        self._relays_left = MAX_RELAYS

    def admit(self, query: Query, now: float) -> IncomingQuery:
        """Accept a query whose filters match this node, and send an ack if the query requests one.

        Returns the `IncomingQuery` to pass to `respond`.
        """
        deadline = now + max(0, query.timeout_ns) / 1e9
        incoming = IncomingQuery(
            query.ltime,
            query.id,
            query.name,
            query.payload,
            query.source_node,
            query.addr,
            query.port,
            query.relay_factor,
            deadline,
        )
        if query.flags & WANTS_ACK:
            self._send(incoming, QueryResponse(query.ltime, query.id, self._me.name, WANTS_ACK))
        if len(self._unanswered) >= MAX_UNANSWERED:
            del self._unanswered[next(iter(self._unanswered))]
        self._unanswered[query.ltime, query.id] = None
        return incoming

    def respond(self, query: IncomingQuery, payload: bytes, now: float) -> None:
        """Send the response to `query`. Each query can be responded to only once.

        Raises:
            LocalProtocolError: a response was already sent, or the deadline has passed.
            ResponseTooLongError: `payload` is too long.
        """
        if now > query.deadline:
            raise LocalProtocolError("response is past the deadline")
        if (query.ltime, query.id) not in self._unanswered:
            raise LocalProtocolError("response already sent")
        response = QueryResponse(query.ltime, query.id, self._me.name, 0, payload)
        limit = self._config.query_response_size_limit
        if len(encode_serf(response)) > limit:
            raise ResponseTooLongError(f"response exceeds limit of {limit} bytes")
        del self._unanswered[query.ltime, query.id]
        self._send(query, response)

    def forward(self, body: bytes) -> None:
        """Forward a relayed message to its recipient, if the recipient is a known member.

        Raises:
            RemoteProtocolError: the relay message is malformed.
        """
        relay = decode_relay(body)
        to = unpack_address(relay.addr, relay.port)
        if self._admit_destination(to):
            self._swim.send_user(to, relay.message)

    @property
    def _me(self) -> Member:
        return self._swim.table.me

    def _admit_destination(self, address: Address) -> bool:
        """Return whether replies may go to `address`. If not, count the unknown peer."""
        # An agent that uses an existing member's name is not in the member table. It still needs replies, so
        # that it can learn that it has lost the name conflict and must shut down.
        is_known = address in self._swim.table.name_at or self._swim.reclaims.is_claimant(address)
        self.strangers += not is_known
        return is_known

    def _send(self, query: IncomingQuery, response: QueryResponse) -> None:
        to = unpack_address(query.addr, query.port)
        if to == self._me.address:
            self._open_queries.receive(response)
            return
        if not self._admit_destination(to):
            return
        message = encode_serf(response)
        self._swim.send_user(to, message)
        if query.relay_factor and self._relays_left:
            self._relay(query, message)

    def _relay(self, query: IncomingQuery, message: bytes) -> None:
        wanted = min(query.relay_factor, self._relays_left)
        relayed = RelayedMessage(query.addr, query.port, query.source_node, message)
        wrapped = encode_serf(OtherSerfMessage(SerfMessageType.RELAY, encode_relay(relayed)))
        if len(wrapped) > self._config.query_response_size_limit or len(self._swim.table) < wanted + 1:
            return
        self._relays_left -= wanted
        for member in self._swim.table.choose(wanted, self._may_relay):
            self._swim.send_user(member.address, wrapped)

    def _may_relay(self, member: Member) -> bool:
        return (
            member is not self._me
            and member.state is MemberState.ALIVE
            and member.protocol_max >= RELAYS_SINCE_PROTOCOL
        )
