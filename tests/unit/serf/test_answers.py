"""Tests for sending acks and responses to queries, and for relaying them."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf.answers import MAX_RELAYS, MAX_UNANSWERED, RELAYS_SINCE_PROTOCOL
from gossip.serf.effects import QueryReceived
from gossip.serf.queries import WANTS_ACK
from gossip.swim.effects import SendPacket
from gossip.wire.codec import decode
from gossip.wire.messages import Ack, Ping
from gossip.wire.query_codec import RelayedMessage, encode_relay
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import OtherSerfMessage, Query, QueryResponse, SerfMessageType
from tests.unit.serf.harness import ME, PORT, Rig, address_of, alive, host

UNKNOWN_HOST = host("n77")


def deliver_query(rig, *, ltime=3, number=1, flags=0, relay_factor=0, addr=None, name="uptime"):
    """Deliver a query from n1; return the `IncomingQuery`, or None if the node did not accept it."""
    rig.forget()
    rig.say(
        Query(ltime, number, addr or host("n1"), PORT, "n1", (), flags, relay_factor, 10**9, name, b"payload")
    )
    received = rig.emitted(QueryReceived)
    return received[0].query if received else None


def sent_replies(rig):
    """Return the responses and relay messages that were sent, each with its destination."""
    responses = []
    for packet in rig.emitted(SendPacket):
        responses += [(packet.to, part[1:]) for part in packet.parts if part[1:2] in (b"\x05", b"\x09")]
    return responses


def test_query_that_requests_an_ack_is_acked_immediately():
    rig = Rig(members=["n1"])
    incoming = deliver_query(rig, flags=WANTS_ACK)
    assert sent_replies(rig) == [(address_of("n1"), encode_serf(QueryResponse(3, 1, ME, WANTS_ACK)))]
    assert (incoming.name, incoming.payload, incoming.deadline) == ("uptime", b"payload", rig.now + 1)


def test_response_is_sent_to_the_querying_member():
    rig = Rig(members=["n1"])
    rig.node.respond(deliver_query(rig), b"12 days", rig.now)
    assert sent_replies(rig) == [(address_of("n1"), encode_serf(QueryResponse(3, 1, ME, 0, b"12 days")))]


def test_second_response_to_a_query_is_rejected():
    rig = Rig(members=["n1"])
    incoming = deliver_query(rig)
    rig.node.respond(incoming, b"", rig.now)
    with pytest.raises(LocalProtocolError, match="response already sent"):
        rig.node.respond(incoming, b"", rig.now)


def test_response_is_accepted_until_the_deadline():
    rig = Rig(members=["n1"])
    incoming = deliver_query(rig)
    with pytest.raises(LocalProtocolError, match="past the deadline"):
        rig.node.respond(incoming, b"", incoming.deadline + 0.001)
    rig.node.respond(incoming, b"", incoming.deadline)


def test_oversized_response_is_rejected_and_can_be_retried():
    rig = Rig(members=["n1"])
    incoming = deliver_query(rig)
    longest = 1024 - len(encode_serf(QueryResponse(3, 1, ME, 0, bytes(900)))) + 900
    with pytest.raises(LocalProtocolError, match="response exceeds limit of 1024 bytes"):
        rig.node.respond(incoming, bytes(longest + 1), rig.now)
    rig.node.respond(incoming, bytes(longest), rig.now)


def test_no_reply_is_sent_to_a_non_member_address():
    rig = Rig(members=["n1"])
    incoming = deliver_query(rig, flags=WANTS_ACK, addr=UNKNOWN_HOST)
    rig.node.respond(incoming, b"", rig.now)
    assert sent_replies(rig) == []


def test_oldest_unanswered_query_is_evicted_at_the_limit():
    rig = Rig(members=["n1"])
    first = deliver_query(rig, ltime=1)
    second = deliver_query(rig, ltime=2)
    for number in range(MAX_UNANSWERED - 1):
        deliver_query(rig, ltime=3 + number)
    with pytest.raises(LocalProtocolError):
        rig.node.respond(first, b"", rig.now)
    rig.node.respond(second, b"", rig.now)


def relays(rig):
    return sorted(to.host for to, message in sent_replies(rig) if message[0] == SerfMessageType.RELAY)


def test_reply_is_relayed_through_relay_factor_members():
    rig = Rig(members=["n1", "n2", "n3"])
    deliver_query(rig, flags=WANTS_ACK, relay_factor=2)
    assert len(relays(rig)) == 2
    (relay,) = {message for _, message in sent_replies(rig) if message[0] == SerfMessageType.RELAY}
    inner = encode_serf(QueryResponse(3, 1, ME, WANTS_ACK))
    expected = RelayedMessage(host("n1"), PORT, "n1", inner)
    assert relay == encode_serf(OtherSerfMessage(SerfMessageType.RELAY, encode_relay(expected)))


def test_nothing_is_relayed_in_a_cluster_that_is_too_small():
    rig = Rig(members=["n1", "n2"])
    deliver_query(rig, flags=WANTS_ACK, relay_factor=3)
    assert relays(rig) == []


def test_the_number_of_relays_is_limited():
    rig = Rig(members=[f"n{number}" for number in range(1, MAX_RELAYS + 4)])
    deliver_query(rig, flags=WANTS_ACK, relay_factor=255)
    assert len(relays(rig)) == MAX_RELAYS


def test_queries_in_one_datagram_share_the_relay_budget():
    """Otherwise a single 1,400-byte datagram could make this member send thousands of packets."""
    rig = Rig(members=[f"n{number}" for number in range(1, 2 * MAX_RELAYS)])
    rig.say(*(Query(3, n, host("n1"), PORT, "n1", (), WANTS_ACK, 255, 10**9, "uptime") for n in range(9)))
    assert len(relays(rig)) == MAX_RELAYS
    rig.node.respond(rig.emitted(QueryReceived)[0].query, b"", rig.now)
    assert len(relays(rig)) == 2 * MAX_RELAYS


def test_failed_and_old_protocol_members_are_not_used_as_relays():
    rig = Rig(members=["n1", "n2"])
    rig.hear(alive("n3", versions=bytes((1, RELAYS_SINCE_PROTOCOL - 1, 2, 2, 5, 4))))
    rig.fail("n2")
    deliver_query(rig, flags=WANTS_ACK, relay_factor=3)
    assert relays(rig) == [address_of("n1").host]


def test_relayed_response_is_subject_to_the_size_limit():
    rig = Rig(members=["n1", "n2"])
    incoming = deliver_query(rig, relay_factor=1)
    rig.node.respond(incoming, bytes(960), rig.now)
    assert (len(sent_replies(rig)), relays(rig)) == (1, [])


def relay_to(addr):
    inner = encode_serf(QueryResponse(9, 9, "n5", 0, b"x"))
    return OtherSerfMessage(
        SerfMessageType.RELAY, encode_relay(RelayedMessage(addr, PORT, "n1", inner))
    ), inner


def test_a_relayed_message_is_forwarded_unchanged():
    rig = Rig(members=["n1"])
    message, inner = relay_to(host("n1"))
    rig.say(message)
    assert sent_replies(rig) == [(address_of("n1"), inner)]


def test_relayed_message_is_not_forwarded_to_an_unknown_peer():
    rig = Rig(members=["n1"])
    rig.say(relay_to(UNKNOWN_HOST)[0])
    assert sent_replies(rig) == []


def test_agent_with_a_conflicting_name_gets_replies_after_acking_a_ping():
    """That agent is not in the member table. Without replies, it could not learn that it lost the vote."""
    rig = Rig(members=["n1"])
    rig.hear(alive("n1", 9, addr=UNKNOWN_HOST), source=address_of("n77"))
    pings = [(decode(part), packet.to) for packet in rig.emitted(SendPacket) for part in packet.parts]
    (ping,) = [ping for ping, to in pings if isinstance(ping, Ping) and to == address_of("n77")]
    assert deliver_query(rig, addr=UNKNOWN_HOST, flags=WANTS_ACK) is not None
    assert sent_replies(rig) == []
    rig.hear(Ack(ping.seq), source=address_of("n77"))
    deliver_query(rig, addr=UNKNOWN_HOST, flags=WANTS_ACK, number=2)
    assert [to for to, _ in sent_replies(rig)] == [address_of("n77")]
