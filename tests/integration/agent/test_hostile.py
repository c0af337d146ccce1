"""On any input, the agent keeps responding, its view does not change, and its memory stays bounded."""

import json
import resource
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import trio

from gossip.agent.node.transport import connect, open_transport
from gossip.wire.codec import decode, encode
from gossip.wire.messages import Ack, Ping
from gossip.wire.packet import unseal
from tests.integration.agent.harness import eventually, running, statuses, where
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT

VECTORS = ROOT / "tests" / "vectors"
MIB = 1 << 20

pytestmark = pytest.mark.usefixtures("restrict_destinations")


def recorded(name, key="hex"):
    return [bytes.fromhex(vector[key]) for vector in json.loads((VECTORS / name).read_text()) if vector[key]]


def mutations(samples, rng, count):
    """Yield `count` samples that are truncated, bit-flipped or extended."""
    for _ in range(count):
        data = bytearray(rng.choice(samples))
        kind = rng.randrange(4)
        if kind == 0:
            del data[rng.randrange(len(data)) :]
        elif kind == 1:
            for _ in range(rng.randint(1, 4)):
                data[rng.randrange(len(data))] = rng.randrange(256)
        elif kind == 2:
            at = rng.randrange(len(data))
            data[at:at] = rng.randbytes(rng.randint(1, 16))
        else:
            data = bytearray(rng.randbytes(rng.randint(0, 64)))
        yield bytes(data)


class Prober:
    """Pings an agent over UDP and waits for the ack."""

    def __init__(self, host):
        self.transport = open_transport(host, 0)
        self.seq = 1_000_000

    async def answers(self, agent):
        self.seq += 1
        answered = trio.Event()

        def handle(data, _source):
            messages = [decode(part) for part in unseal(data, encryption=None)]
            if Ack(self.seq) in messages:
                answered.set()

        async def ping():
            while True:
                self.transport.send(encode(Ping(self.seq, "victim", source_node="prober")), where(agent))
                await trio.sleep(0.05)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.transport.receive, handle)
            nursery.start_soon(ping)
            with trio.move_on_after(TIMEOUT):
                await answered.wait()
            nursery.cancel_scope.cancel()
        return answered.is_set()


@pytest.fixture
async def prober():
    made = Prober("127.1.12.250")
    yield made
    made.transport.close()


async def flood(sender, victim, datagrams):
    """Send `datagrams` in batches that fit the socket buffer, waiting for each batch to arrive."""
    traffic = victim.driver.transport.traffic
    lot = []
    for datagram in datagrams:
        lot.append(datagram)
        if len(lot) == 32:
            await deliver(sender, victim, traffic, lot)
            lot = []
    await deliver(sender, victim, traffic, lot)


async def deliver(sender, victim, traffic, lot):
    wanted = traffic.packets_received + sum(sender.send(datagram, where(victim)) for datagram in lot)
    await eventually(lambda: traffic.packets_received >= wanted, "packets to arrive")


def resident_bytes():
    """Return this process's memory in use now."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * resource.getpagesize()


async def test_truncated_packets_change_nothing(prober):
    samples = [data for data in recorded("udp_packets.json") if len(data) < 400][::8]
    sender = open_transport("127.1.12.2", 0)
    async with running("victim", "127.1.12.1", encrypt_key="AAAAAAAAAAAAAAAAAAAAAA==") as victim:
        # With a key, none of these packets can be valid: nothing at all may change.
        before = victim.driver.node.stats()
        await flood(sender, victim, (data[:end] for data in samples for end in range(len(data))))
        assert victim.driver.rejected_packets == sum(map(len, samples))
        assert statuses(victim) == {"victim": "alive"}
        assert victim.driver.node.stats() == before
    sender.close()


@pytest.mark.parametrize("count", [1000, pytest.param(50_000, marks=pytest.mark.soak)])
async def test_mutated_packets_leave_the_agent_responsive_with_bounded_memory(prober, count):
    samples = recorded("udp_packets.json")
    sender = open_transport("127.1.12.4", 0)
    async with running("victim", "127.1.12.3") as victim:
        assert await prober.answers(victim)
        before = resident_bytes()
        await flood(sender, victim, mutations(samples, Random(1), count))
        assert await prober.answers(victim)
        assert resident_bytes() - before < 64 * MIB
        assert statuses(victim)["victim"] == "alive"
    sender.close()


@pytest.mark.parametrize("count", [200, pytest.param(5000, marks=pytest.mark.soak)])
async def test_mutated_streams_leave_the_agent_responsive_with_bounded_memory(prober, count):
    samples = recorded("tcp_streams.json", "request_hex")
    rng = Random(2)

    async with running("victim", "127.1.12.5") as victim:
        before = resident_bytes()

        async def attack(data):
            with suppress(OSError, trio.BrokenResourceError):
                async with await connect(where(victim)) as stream:
                    await stream.send_all(data)
                    await stream.send_eof()
                    while await stream.receive_some(65536):
                        pass

        for data in mutations(samples, rng, count):
            with trio.fail_after(TIMEOUT):
                await attack(data)
        assert await prober.answers(victim)
        assert resident_bytes() - before < 64 * MIB


async def test_an_lzw_bomb_and_a_length_bomb_cost_little(prober):
    async with running("victim", "127.1.12.6") as victim:
        before = resident_bytes()
        bombs = [
            b"\x06\x83\xa5Nodes\xce\x00\x10\x00\x00\xacUserStateLen\xce\x01\x40\x00\x00\xa4Join\xc3",
            b"\x06\x83\xa5Nodes\xce\xff\xff\xff\xff\xacUserStateLen\xce\xff\xff\xff\xff\xa4Join\xc3",
            b"\x0a\xff\xff\xff\xff" + bytes(100),
            b"\x06" + b"\x91" * 5000,
            b"\x09\x82\xa4Algo\x00\xa3Buf\xc6\xff\xff\xff\xff",
            b"\x09\x82\xa4Algo\x00\xa3Buf\xda\xff\xff" + b"\x00\x03" + b"\xff" * 65533,
        ]
        for bomb in bombs:
            with suppress(trio.BrokenResourceError):
                async with await connect(where(victim)) as stream:
                    await stream.send_all(bomb)
                    assert await prober.answers(victim)
        assert resident_bytes() - before < 96 * MIB
