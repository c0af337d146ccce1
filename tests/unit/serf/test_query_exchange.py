"""Tests for sending and receiving queries, including Serf's internal queries."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.effects import QueryAcked, QueryAnswered, QueryFinished, QueryReceived
from gossip.serf.filters import FILTER_EFFORT, MAX_EFFORT
from gossip.serf.queries import NO_REBROADCAST, WANTS_ACK, QueryRequest
from gossip.serf.tags import encode_tags
from gossip.wire.msgpack_compat import unpack_value
from gossip.wire.query_codec import decode_conflict_response
from gossip.wire.serf_messages import OtherSerfMessage, Query, QueryResponse, SerfMessageType
from tests.unit.serf.harness import ME, PORT, Rig, address_of, host, query


def send_query(rig, **fields):
    token = rig.node.query(QueryRequest(name="uptime", **fields), rig.now)
    return token, next(message for message in rig.queued() if isinstance(message, Query))


def internal(name, payload=b"", flags=0):
    return Query(3, 1, host("n1"), PORT, "n1", (), flags, 0, 10**9, name, payload)


def test_query_is_gossiped_with_the_requested_parameters():
    rig = Rig(members=["n1"])
    _, sent = send_query(rig, payload=b"p", nodes=("n1",), tags={"role": "w"}, relay_factor=2, timeout=2.5)
    assert (sent.name, sent.payload, sent.source_node) == ("uptime", b"p", ME)
    assert (sent.addr, sent.port, sent.ltime) == (host(ME), PORT, 1)
    assert (sent.flags, sent.relay_factor, sent.timeout_ns) == (WANTS_ACK, 2, 2_500_000_000)
    assert sent.filters == (b"\x00\x91\xa2n1", b"\x01\x82\xa4Expr\xa1w\xa3Tag\xa4role")


def test_sender_also_receives_its_own_query():
    rig = Rig()
    token, _ = send_query(rig)
    (received,) = rig.emitted(QueryReceived)
    rig.node.respond(received.query, b"1 day", rig.now)
    assert rig.emitted(QueryAcked) == [QueryAcked(token, ME)]
    assert rig.emitted(QueryAnswered) == [QueryAnswered(token, ME, b"1 day")]


def test_each_own_query_may_use_the_whole_budget_for_its_filters():
    rig = Rig(SerfConfig(query_size_limit=1300))
    tags = {f"{number:02}": "" for number in range(MAX_EFFORT // FILTER_EFFORT * 2 // 3)}
    for _ in range(2):
        send_query(rig, tags=tags)
    assert len(rig.emitted(QueryReceived)) == 2
    with pytest.raises(LocalProtocolError, match="cannot query: too many query filters"):
        send_query(rig, tags=tags | {f"x{name}": "" for name in tags})


def test_responses_are_emitted_until_the_deadline():
    rig = Rig(members=["n1"])
    token, sent = send_query(rig, timeout=2.0, wants_acks=False)
    assert sent.flags == 0
    rig.say(QueryResponse(sent.ltime, sent.id, "n1", 0, b"up"))
    rig.advance(1.9)
    assert rig.emitted(QueryFinished) == []
    rig.advance(0.2)
    assert rig.emitted(QueryAnswered) == [QueryAnswered(token, "n1", b"up")]
    assert rig.emitted(QueryFinished) == [QueryFinished(token)]


def test_query_one_byte_over_the_limit_is_rejected_and_changes_nothing():
    rig = Rig()
    _, sent = send_query(rig, payload=bytes(900))
    rig = Rig()
    longest = 900 + 1024 - len(rig.node._broadcasts.queries.take(10**6, 1) or b"") - encoded_length(sent)
    with pytest.raises(LocalProtocolError, match="query exceeds limit of 1024 bytes"):
        send_query(rig, payload=bytes(longest + 1))
    assert (rig.queued(), rig.emitted(QueryReceived)) == ([], [])
    send_query(rig, payload=bytes(longest))


def encoded_length(sent):
    from gossip.wire.serf_codec import encode_serf

    return len(encode_serf(sent))


@pytest.mark.parametrize(("flags", "queued"), [(0, 1), (NO_REBROADCAST, 0)])
def test_new_query_is_rebroadcast_unless_its_flag_forbids_it(flags, queued):
    rig = Rig(members=["n1"])
    rig.drain_queues()
    for _ in range(2):
        rig.say(query(3, flags=flags))
    assert len(rig.queued()) == queued
    assert len(rig.emitted(QueryReceived)) == 1


def test_query_for_other_members_is_rebroadcast_but_not_delivered():
    rig = Rig(members=["n1"])
    rig.drain_queues()
    rig.say(Query(3, 1, host("n1"), PORT, "n1", (b"\x00\x91\xa2n1",), WANTS_ACK, 0, 10**9, "uptime"))
    assert (len(rig.queued()), rig.emitted(QueryReceived), rig.sent(QueryResponse)) == (1, [], [])


def test_ping_query_gets_only_an_ack():
    rig = Rig(members=["n1"])
    rig.say(internal("_serf_ping", flags=WANTS_ACK))
    assert rig.sent(QueryResponse) == [QueryResponse(3, 1, ME, WANTS_ACK)]
    assert rig.emitted(QueryReceived) == []


def test_a_conflict_query_is_answered_with_the_address_that_we_know():
    rig = Rig(members=["n1", "n2"])
    rig.say(internal("_serf_conflict", b"n2"))
    (response,) = rig.sent(QueryResponse)
    assert decode_conflict_response(response.payload) == (host("n2"), address_of("n2").port)


@pytest.mark.parametrize(("limit", "tags"), [(1024, {"role": "w" * 400}), (400, {}), (100, None), (1, None)])
def test_conflict_response_respects_the_size_limit(limit, tags):
    rig = Rig(SerfConfig(query_response_size_limit=limit), members=["n1"])
    rig.meet("n2", meta=encode_tags({"role": "w" * 400}))
    rig.say(internal("_serf_conflict", b"n2"))
    answers = [unpack_value(response.payload[1:])[b"Tags"] for response in rig.sent(QueryResponse)]
    assert answers == ([{k.encode(): v.encode() for k, v in tags.items()}] if tags is not None else [])
    assert rig.node.rejected == 0


def test_a_conflict_query_about_an_unknown_name_is_answered_with_nil():
    rig = Rig(members=["n1"])
    rig.say(internal("_serf_conflict", b"n9"))
    (response,) = rig.sent(QueryResponse)
    assert response.payload == b"\x06\xc0"


def test_a_conflict_query_about_our_own_name_is_not_answered():
    rig = Rig(members=["n1"])
    rig.say(internal("_serf_conflict", ME.encode()))
    assert rig.sent(QueryResponse) == []


def test_key_queries_are_emitted_for_the_agent_to_handle():
    rig = Rig(members=["n1"])
    rig.say(internal("_serf_list-keys"))
    (received,) = rig.emitted(QueryReceived)
    assert received.query.is_internal


def test_messages_that_are_never_sent_on_their_own_are_ignored():
    rig = Rig(members=["n1"])
    rig.forget()
    rig.say(OtherSerfMessage(SerfMessageType.KEY_REQUEST, b""))
    assert (rig.effects(), rig.node.rejected) == ([], 0)


def test_members_that_failed_or_left_are_not_counted_as_alive():
    rig = Rig(members=["n1", "n2", "n3"])
    assert rig.node.count_alive() == 4
    rig.fail("n1")
    rig.leave("n2")
    assert rig.node.count_alive() == 2
