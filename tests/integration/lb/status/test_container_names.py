"""`ContainerNames`, with a table in place of the system's resolver."""

import socket
import threading

import pytest
import trio

from lb.policy.plan import Server
from lb.status import container_names
from lb.status.container_names import MAX_LOOKUPS, ContainerNames
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = pytest.mark.trio

FIRST, SECOND = ("059bc99e44ed", "10.0.0.1"), ("8f270df23e1d", "10.0.0.2")


class Network:
    """The servers of a load balancer, and their reverse DNS records."""

    def __init__(self) -> None:
        self.containers = ContainerNames()
        self.records = {"10.0.0.1": "shop-web-1.shop_default", "10.0.0.2": "shop_web.2.task.shop_default"}
        self.servers: list[Server] = []
        self.queries: list[str] = []
        self.responds = threading.Event()
        self.responds.set()

    def gethostbyaddr(self, address: str):
        self.queries.append(address)
        self.responds.wait(TIMEOUT)
        if address not in self.records:
            raise socket.herror
        return self.records[address], [], [address]

    def plan(self, *members: tuple[str, str]) -> None:
        self.servers = [Server(name, name, "web", address, 80, 100, 1) for name, address in members]
        self.containers.outdated.set()

    async def wait_for(self, names: dict[tuple[str, str], str]) -> None:
        await eventually_async(lambda: self.containers.names == names)


@pytest.fixture
async def network(monkeypatch, nursery):
    made = Network()
    monkeypatch.setattr(socket, "gethostbyaddr", made.gethostbyaddr)
    nursery.start_soon(made.containers.run, lambda: made.servers)
    yield made
    made.responds.set()


async def test_only_container_ids_are_looked_up_and_each_only_once(network) -> None:
    network.plan(FIRST, ("web-3", "10.0.0.3"))
    await network.wait_for({FIRST: "shop-web-1"})
    network.plan(FIRST, SECOND)
    await network.wait_for({FIRST: "shop-web-1", SECOND: "shop_web.2.task.shop_default"})
    assert network.queries == ["10.0.0.1", "10.0.0.2"]


async def test_next_member_at_an_address_has_no_name_until_a_lookup_succeeds(network, monkeypatch) -> None:
    monkeypatch.setattr(container_names, "RETRY_INTERVAL", 0.01)
    network.plan(FIRST)
    await network.wait_for({FIRST: "shop-web-1"})
    network.records.clear()
    successor = ("d11e45d02a64", "10.0.0.1")
    network.plan(successor)
    await eventually_async(lambda: len(network.queries) > 2)
    assert network.containers.names == {successor: ""}
    network.records["10.0.0.1"] = "shop-web-4.unchecked.shop_default"  # during an update
    await network.wait_for({successor: "shop-web-4"})


async def test_names_and_hanging_lookups_are_limited(network, monkeypatch) -> None:
    monkeypatch.setattr(container_names, "MAX_NAMES", 10)
    network.responds.clear()
    network.plan(*((f"{number:012x}", f"10.0.1.{number}") for number in range(11)))
    await eventually_async(lambda: len(network.queries) == MAX_LOOKUPS)
    assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
    assert len(network.containers.names) == 10
