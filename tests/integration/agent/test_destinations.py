"""The egress filter blocks traffic to addresses at which no member can be."""

import pytest
import trio

from gossip.agent.node.egress_filter import EgressFilter
from gossip.agent.node.transport import open_transport
from gossip.swim.effects import OpenPushPull, OpenStreamPing
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, Ping
from tests.integration.agent.harness import eventually, ipc, join, running, where

ELSEWHERE = EgressFilter(Address("0.0.0.0", 7946), Address("10.0.0.5", 7946), Address("0.0.0.0", 7373))
LOOPBACK = Address("127.0.0.2", 7946)


@pytest.mark.parametrize(
    ("host", "port", "reason"),
    [
        ("224.0.0.1", 7946, "multicast"),
        ("ff02::1", 7946, "multicast"),
        ("255.255.255.255", 7946, "broadcast"),
        ("0.0.0.0", 7946, "unspecified"),
        ("::", 7946, "unspecified"),
        ("169.254.169.254", 80, "a metadata service"),
        ("fd00:ec2::254", 80, "a metadata service"),
        ("127.0.0.1", 6379, "loopback"),
        ("::1", 7946, "loopback"),
        ("10.0.0.5", 7946, "this agent's own"),
        ("10.0.0.5", 7373, "own IPC"),
    ],
)
def test_impossible_member_address_is_blocked(host, port, reason):
    assert reason in ELSEWHERE.refusal(Address(host, port))


@pytest.mark.parametrize("host", ["10.0.0.6", "8.8.8.8", "169.254.7.7", "fd00:ec2::253", "2001:db8::1"])
def test_other_addresses_are_allowed(host):
    assert ELSEWHERE.refusal(Address(host, 7946)) == ""


def test_agent_on_loopback_may_reach_loopback():
    assert EgressFilter(LOOPBACK, LOOPBACK).refusal(Address("127.0.0.3", 7946)) == ""


@pytest.mark.parametrize(
    ("rpc_host", "blocked"),
    [
        ("127.0.0.1", {"127.0.0.1"}),
        ("::ffff:127.0.0.1", {"127.0.0.1"}),
        ("10.0.0.6", {"10.0.0.6"}),
        ("0.0.0.0", {"127.0.0.1", "127.0.0.3", "10.0.0.5"}),
        ("::", {"127.0.0.1", "127.0.0.3", "10.0.0.5"}),
    ],
)
def test_port_of_the_ipc_is_blocked_only_where_the_ipc_listens(rpc_host, blocked):
    destinations = EgressFilter(LOOPBACK, Address("10.0.0.5", 7946), Address(rpc_host, 7373))
    hosts = ("127.0.0.1", "127.0.0.3", "10.0.0.5", "10.0.0.6")
    for host in hosts:
        expected = "the address is this agent's own IPC" if host in blocked else ""
        assert destinations.refusal(Address(host, 7373)) == expected, host
    assert not any(destinations.refusal(Address(host, 7374)) for host in hosts)


def test_no_port_is_blocked_without_a_tcp_rpc_listener():
    assert EgressFilter(LOOPBACK, LOOPBACK).refusal(Address("127.0.0.1", 0)) == ""


async def test_forged_member_address_gets_no_packets_or_streams(caplog):
    sender = open_transport("127.1.29.9", 0)
    async with running("a", "127.1.29.1") as a:
        rpc_host, _, rpc_port = a.rpc_address.rpartition(":")
        forged = {
            "multicast": ("224.0.0.1", 7946),
            "ipc": (rpc_host, int(rpc_port)),
            "itself": (where(a).host, where(a).port),
        }
        for name, (host, port) in forged.items():
            sender.send(encode(Alive(1, name, pack_address(host), port, b"", PROTOCOL_VERSIONS)), where(a))
        sender.send(encode(Ping(1, "", pack_address("224.0.0.1"), 7946)), where(a))
        await eventually(lambda: a.driver.misdirected > 10, "probes of the forged members")
        # The only bytes sent went to whoever sent the ping: nobody.
        assert a.driver.transport.traffic.packets_sent == 0
        assert a.driver.transport.traffic.packets_dropped == 0
        lines = [record.reason for record in caplog.records if hasattr(record, "reason")]
        assert "not sending to this peer: the address is multicast" in lines
        async with ipc(a) as client:
            assert await client.ask("stats", 2) == ""
    sender.close()


async def test_member_that_gossips_on_the_port_number_of_the_ipc_gets_packets():
    async with (
        running("a", "127.1.29.4", rpc_addr="127.1.29.4:7373") as a,
        running("b", "127.1.29.5", bind="127.1.29.5:7373") as b,
    ):
        await join(a, b)
        a.set_tags({"role": "web"})
        await eventually(lambda: b.driver.node.member("a").tags, "the new tags")
        assert a.driver.misdirected == 0


async def test_real_sender_gets_a_reply_at_any_address():
    sender = open_transport("127.1.29.8", 0)
    answers = []
    async with running("a", "127.1.29.2") as a, trio.open_nursery() as nursery:
        a.driver.destinations = ELSEWHERE
        nursery.start_soon(sender.receive, lambda data, _source: answers.append(data))
        sender.send(encode(Ping(7, "a")), where(a))
        await eventually(lambda: bool(answers), "the ack")
        assert a.driver.misdirected == 0
        nursery.cancel_scope.cancel()
    sender.close()


async def test_push_pull_to_a_blocked_address_is_not_opened():
    async with running("a", "127.1.29.3") as a:
        a.driver._carry_out(OpenPushPull(Address("169.254.169.254", 80), "x", False))
        a.driver._carry_out(OpenStreamPing(Address("169.254.169.254", 80), "x", 1, b"", 1.0))
        assert (a.driver.misdirected, a.driver.outgoing.count) == (2, 0)
