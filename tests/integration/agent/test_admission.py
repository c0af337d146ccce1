"""Per-source CPU budgets and limits on replies protect the agent from floods."""

from random import Random

import pytest
import trio

from gossip.agent.node import rate_limit as admission_module
from gossip.agent.node.driver import ANNOUNCEMENTS_PER_BATCH, MESSAGES_PER_BATCH
from gossip.agent.node.rate_limit import (
    ALL_UNKNOWN_HOSTS_SHARE,
    BURST,
    MAX_CHARGE,
    MAX_REPLY_RATIO,
    MAX_REQUESTS,
    MEMBER_RELAYS_PER_SECOND,
    MEMBER_SHARE,
    UNKNOWN_HOST_SHARE,
    UNKNOWN_PEER_RELAYS_PER_SECOND,
    DatagramRateLimiter,
    TokenBucket,
)
from gossip.agent.node.transport import open_transport
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import encode
from gossip.wire.compression import pack_compressed
from gossip.wire.messages import PROTOCOL_VERSIONS, USER, Ack, Alive, IndirectPing, Ping
from gossip.wire.packet import seal
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import Query
from tests.integration.agent.harness import eventually, join, running, where

MEMBER = Address("10.0.0.1", 7946)
OTHER = Address("10.0.0.2", 7946)
STRANGER = Address("10.0.9.9", 5555)
PING = encode(Ping(1, "x"))
INDIRECT = encode(IndirectPing(1, b"\x0a\0\0\x07", 7946, "x"))


def admission():
    return DatagramRateLimiter({MEMBER, OTHER}.__contains__, 0.0)


def exhaust(admission, source, now):
    """Charge `source` until it is rejected, and return the total seconds charged."""
    used = 0.0
    while admission.admit(source, now):
        admission.charge(source, 0.001, now)
        used += 0.001
    return used


def test_allowance_refills_up_to_its_maximum():
    allowance = TokenBucket(2.0, 1.0, 0.0)
    allowance.use(1.5, 0.0)
    assert allowance.left(0.0) == -0.5
    assert allowance.left(0.5) == 0.5
    assert allowance.left(100.0) == 1.0


@pytest.mark.parametrize(("source", "share"), [(MEMBER, MEMBER_SHARE), (STRANGER, UNKNOWN_HOST_SHARE)])
def test_a_source_gets_its_share_of_the_time_and_no_more(source, share):
    limits = admission()
    assert exhaust(limits, source, 0.0) == pytest.approx(BURST, abs=0.002)
    used = sum(exhaust(limits, source, tenth / 10) for tenth in range(1, 101))
    assert used == pytest.approx(share * 10, rel=0.1)
    assert limits.dropped == 101


def test_unknown_peers_share_one_budget():
    limits = admission()
    exhaust(limits, STRANGER, 0.0)
    used = 0.0
    for second in range(1, 11):
        for number in range(20):
            used += exhaust(limits, Address(f"10.1.{second}.{number}", 1), float(second))
    assert used <= 10 * (ALL_UNKNOWN_HOSTS_SHARE + BURST)


def test_unknown_peers_are_identified_by_host_not_port():
    limits = admission()
    exhaust(limits, STRANGER, 0.0)
    assert not limits.admit(Address(STRANGER.host, 1), 0.0)


def test_flood_does_not_use_the_budget_of_other_members():
    limits = admission()
    for number in range(50):
        exhaust(limits, Address(f"10.1.1.{number}", 1), 0.0)
    exhaust(limits, OTHER, 0.0)
    assert limits.admit(MEMBER, 0.0)
    assert not limits.admit(OTHER, 0.0)
    assert not limits.admit(Address("10.7.7.7", 1), 0.0)


def test_source_stays_blocked_after_a_source_with_a_smaller_debt_has_recovered():
    limits = admission()
    for _ in range(1000):
        limits.charge(OTHER, 0.01, 0.0)
    exhaust(limits, MEMBER, 0.0)
    assert (limits.admit(MEMBER, 1.0), limits.admit(OTHER, 1.0)) == (True, False)


def test_exhausted_budget_is_reported_once_per_charge():
    limits = admission()
    charges = [limits.charge(STRANGER, MAX_CHARGE, 0.0) for _ in range(5)]
    assert charges == [False, False, False, False, True]


def test_charge_for_a_process_pause_is_capped():
    limits = admission()
    limits.charge(MEMBER, 60.0, 0.0)
    assert limits.admit(MEMBER, 0.0)


@pytest.mark.parametrize(("sources", "is_forgotten"), [(4, False), (5, True)])
def test_number_of_tracked_budgets_is_limited(monkeypatch, sources, is_forgotten):
    monkeypatch.setattr(admission_module, "MAX_SOURCES", 4)
    limits = admission()
    exhaust(limits, MEMBER, 0.0)
    for number in range(sources - 1):
        limits.charge(Address(f"10.1.1.{number}", 1), 0.0, 0.0)
    assert limits.admit(MEMBER, 0.0) is is_forgotten


@pytest.mark.parametrize("extra", [0, 1])
def test_requests_per_datagram_are_limited_but_other_messages_are_handled(extra):
    limits = admission()
    parts = [*[PING] * (MAX_REQUESTS + extra), b"\x08event"]
    assert limits.bounded(parts, STRANGER, 0.0) == [*[PING] * MAX_REQUESTS, b"\x08event"]
    assert limits.requests_dropped == extra


@pytest.mark.parametrize(
    ("source", "rate"), [(MEMBER, MEMBER_RELAYS_PER_SECOND), (STRANGER, UNKNOWN_PEER_RELAYS_PER_SECOND)]
)
def test_indirect_pings_per_second_are_limited(source, rate):
    limits = admission()

    def carried_out(now):
        return sum(len(limits.bounded([INDIRECT], source, now)) for _ in range(1000))

    assert carried_out(0.0) == rate
    assert carried_out(0.5) == rate / 2
    assert limits.bounded([PING], source, 0.5) == [PING]


def test_unknown_peers_do_not_use_up_the_relays_of_members():
    limits = admission()
    while limits.bounded([INDIRECT], STRANGER, 0.0):
        pass
    assert limits.bounded([INDIRECT], MEMBER, 0.0) == [INDIRECT]


def test_replies_to_unknown_peers_are_limited_by_the_request_size():
    limits = admission()
    assert limits.admit_outgoing(9999, STRANGER)  # nobody asked
    limits.begin(100)
    assert limits.admit_outgoing(100 * MAX_REPLY_RATIO, STRANGER)
    assert not limits.admit_outgoing(1, STRANGER)
    assert limits.admit_outgoing(9999, MEMBER)
    limits.end()
    assert limits.admit_outgoing(9999, STRANGER)
    assert limits.answers_dropped == 1


async def test_member_and_agent_that_claims_its_name_get_replies_of_any_size():
    def gets_large_reply(address):
        a.driver.admission.begin(10)
        is_admitted = a.driver.admission.admit_outgoing(1000, address)
        a.driver.admission.end()
        return is_admitted

    async with (
        running("a", "127.1.28.10") as a,
        running("b", "127.1.28.11") as b,
        running("b", "127.1.28.12", disable_name_resolution=True) as clone,
    ):
        await join(b, a)
        await eventually(lambda: gets_large_reply(where(b)), "the member to be known")
        assert not gets_large_reply(where(clone))
        await join(clone, a)
        await eventually(lambda: gets_large_reply(where(clone)), "the clone to ack a ping")


def compound(parts):
    lengths = b"".join(len(part).to_bytes(2, "big") for part in parts)
    return b"\x07" + bytes((len(parts),)) + lengths + b"".join(parts)


async def test_amplification_for_a_forged_source_is_at_most_threefold():
    victim_of_the_answers = open_transport("127.1.28.9", 0)
    third = victim_of_the_answers.address
    addr, port = pack_address(third.host), third.port
    pings = [encode(Ping(n, "", addr, port)) for n in range(100)]
    indirect = [encode(IndirectPing(n, addr, port, "", False, addr, port)) for n in range(60)]
    bare = [b"\x00\xc0", b"\x00\x90", b"\x01\x93\x01\xc4\x04" + addr + b"\xcd" + port.to_bytes(2, "big")]
    datagrams = [
        *pings[:5],
        *indirect[:5],
        *bare,
        pack_compressed(compound(pings)),
        pack_compressed(compound(indirect)),
        compound(bare * 30),
        *(Random(1).randbytes(50) for _ in range(20)),
    ]
    got = 0

    def count(data, _source):
        nonlocal got
        got += len(data)

    async with running("a", "127.1.28.1") as a, trio.open_nursery() as nursery:
        nursery.start_soon(victim_of_the_answers.receive, count)
        forged = open_transport(third.host, 0)
        received = a.driver.transport.traffic
        for number, datagram in enumerate(datagrams, 1):
            forged.send(datagram, where(a))
            await eventually(lambda number=number: received.packets_received == number, "the datagram")
        await eventually(lambda: got > 0, "some answers")
        await trio.testing.wait_all_tasks_blocked(0.01)
        sent = a.driver.transport.traffic.bytes_sent
        assert 0 < sent <= MAX_REPLY_RATIO * received.bytes_received
        assert a.driver.admission.requests_dropped > 0
        assert a.driver.admission.answers_dropped > 0
        forged.close()
        nursery.cancel_scope.cancel()
    victim_of_the_answers.close()


async def test_source_over_its_budget_is_dropped_and_logged(caplog, monkeypatch):
    monkeypatch.setattr(admission_module, "UNKNOWN_HOST_SHARE", 1e-9)
    monkeypatch.setattr(admission_module, "BURST", 1e-9)
    sender = open_transport("127.1.28.3", 0)
    async with running("a", "127.1.28.2") as a:
        ping = seal([encode(Ping(7))], compress=False, crc=False, encryption=None, nonce=b"")
        for _ in range(3):
            sender.send(ping, where(a))
        await eventually(lambda: a.driver.admission.dropped == 2, "two drops")
        reasons = [getattr(record, "reason", "") for record in caplog.records]
        assert reasons.count("its datagrams use too much CPU time, so some are dropped") == 1
    sender.close()


async def test_single_ping_from_an_unknown_peer_is_acked():
    sender = open_transport("127.1.28.5", 0)
    answers = []
    async with running("a", "127.1.28.4") as a, trio.open_nursery() as nursery:
        nursery.start_soon(sender.receive, lambda data, _source: answers.append(data))
        sender.send(encode(Ping(7, "a", source_node="s")), where(a))
        await eventually(lambda: answers == [encode(Ack(7))], "the ack")
        nursery.cancel_scope.cancel()
    sender.close()


@pytest.mark.parametrize(
    ("count", "turns"), [(ANNOUNCEMENTS_PER_BATCH, 0), (ANNOUNCEMENTS_PER_BATCH + 1, 1), (100, 2)]
)
async def test_large_datagram_is_handled_in_several_steps(count, turns):
    def newcomer(number):
        addr = pack_address(f"127.1.28.{number}")
        return encode(Alive(1, f"m{number}", addr, 7946, b"", PROTOCOL_VERSIONS))

    async with running("a", "127.1.28.6") as a:
        datagram = compound([newcomer(number) for number in range(100, 100 + count)])
        rest = a.driver._receive(datagram, STRANGER)
        assert len(a.driver.node.members()) == 1 + min(count, ANNOUNCEMENTS_PER_BATCH)
        assert len(list(rest or ())) == turns
        assert len(a.driver.node.members()) == 1 + count


@pytest.mark.parametrize(
    ("count", "turns"), [(MESSAGES_PER_BATCH, 0), (MESSAGES_PER_BATCH + 1, 1), (100, 12)]
)
async def test_messages_that_may_cause_several_replies_are_handled_in_small_batches(count, turns):
    async with running("a", "127.1.28.6") as a:
        queries = (Query(1, n, pack_address("127.1.28.7"), 1, "b", (), 0, 0, 1, "q") for n in range(count))
        datagram = compound([USER + encode_serf(query) for query in queries])
        assert len(list(a.driver._receive(datagram, STRANGER) or ())) == turns
