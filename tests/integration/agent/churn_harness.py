"""A cluster of 7 live agents in which 700 members have been replaced."""

from contextlib import AsyncExitStack, asynccontextmanager

from gossip.ipc.departures import RECENT_DEPARTURE
from gossip.serf.members import SerfMember
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, Dead
from tests.integration.agent.harness import join, running
from tests.support.isolation import free_block

LIVE = [f"web-{number}" for number in range(7)]


def add_departures(node, now, address):
    """Let 700 members join and depart. Only the last two have departed recently."""
    for number in range(700):
        name = f"old-{number}"
        alive = Alive(
            1, name, pack_address(address.host), address.port + number, b"", bytes(PROTOCOL_VERSIONS)
        )
        dead = Dead(1, name, name if number % 2 else "web-1")
        node.receive_packet([encode(alive), encode(dead)], address, now)
        if number < 698:
            node.member(name).changed_at -= RECENT_DEPARTURE + 1


def count_reads(monkeypatch):
    """Return a set that collects the names of the members whose tags or address are read from now on."""
    names = set()

    def counting(original):
        return property(lambda member: names.add(member.name) or original.fget(member))

    for field in ("tags", "address"):
        monkeypatch.setattr(SerfMember, field, counting(getattr(SerfMember, field)))
    return names


@asynccontextmanager
async def churned_cluster():
    block = free_block()
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(running(LIVE[0], f"{block}.1", http=f"{block}.1:0"))
        for number, name in enumerate(LIVE[1:], 2):
            await join(await stack.enter_async_context(running(name, f"{block}.{number}")), first)
        first.driver.apply(lambda node, now: add_departures(node, now, Address(f"{block}.99", 2000)))
        yield first
