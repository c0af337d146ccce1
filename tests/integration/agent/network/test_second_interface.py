"""An agent that loses its address moves to another interface if its peers are routed through it."""

from contextlib import asynccontextmanager

import pytest
import trio

from gossip.system.addresses import MAX_CHECKS_WITHOUT_ADDRESS, MISSED_CHECKS
from tests.integration.agent.network.private_network import PORT, advertised, agent_at

pytestmark = [pytest.mark.needs("netns", "iptables"), pytest.mark.usefixtures("dns")]

FIRST, PEER = "10.0.1.1", "10.0.1.2"
OLD_SECOND, NEW_SECOND = "10.0.2.1", "10.0.3.1"
"""Addresses of another interface. The old one is there when the agent starts."""


def route_from(network, source):
    network.ip(f"route replace local {PEER}/32 dev lo src {source}")


def reconnect(network, lease):
    network.ip(f"address add {lease}/32 dev eth0")
    route_from(network, lease)
    if lease == FIRST:
        network.iptables(f"-D INPUT -d {FIRST} -j DROP")


@asynccontextmanager
async def after_the_loss(network, source, interface="eth1"):
    """Yield an agent that has just lost `FIRST`, and its peer, to which the route now starts at `source`."""
    async with agent_at("b", PEER) as b, agent_at("a", "", 7000) as a:
        await a.join(f"{PEER}:{PORT}")
        network.ip(f"address add {NEW_SECOND}/32 dev {interface}")
        await trio.sleep(2)
        route_from(network, source)
        network.ip(f"address del {FIRST}/32 dev eth0")
        network.drop(f"-d {FIRST}")  # the whole network is local here
        yield a, b


async def test_agent_stays_at_the_address_that_its_peer_has_reached(autojump_clock, network):
    async with after_the_loss(network, NEW_SECOND) as (a, b):
        await trio.sleep(MISSED_CHECKS + 1)
        assert advertised(a) == NEW_SECOND
        await trio.sleep(12)
        reconnect(network, FIRST)
        await trio.sleep(12)
        assert advertised(a) == advertised(b) == NEW_SECOND


@pytest.mark.parametrize("lease", [FIRST, "10.0.1.9"])
async def test_agent_leaves_an_address_that_no_peer_has_reached(autojump_clock, network, lease):
    network.drop(f"-d {NEW_SECOND}")
    async with after_the_loss(network, NEW_SECOND) as (a, b):
        await trio.sleep(12)
        assert advertised(a) == NEW_SECOND
        reconnect(network, lease)
        await trio.sleep(20)
        assert advertised(a) == advertised(b) == lease


async def test_address_that_the_agent_passed_over_at_its_start_is_the_last_resort(autojump_clock, network):
    async with after_the_loss(network, OLD_SECOND) as (a, _):
        await trio.sleep(MAX_CHECKS_WITHOUT_ADDRESS - 2)
        assert advertised(a) == FIRST
        await trio.sleep(4)
        assert advertised(a) == OLD_SECOND


async def test_peer_behind_a_container_bridge_causes_no_move(autojump_clock, network):
    network.ip("link add docker0 up mtu 1200 type veth")
    async with after_the_loss(network, NEW_SECOND, "docker0") as (a, _):
        await trio.sleep(MISSED_CHECKS + 2)
        assert advertised(a) == FIRST
