"""A host behind NAT cannot reach the address that it advertises, so its check tries the local listeners."""

import socket
from contextlib import nullcontext

import pytest
import trio

from gossip.deploy.host import CheckScope
from gossip.deploy.skips import NO_SKIPS
from gossip.deploy_host.real_host import RealHost
from gossip.deploy_host.service_probe import probe
from gossip.deploy_host.service_socket import connect
from tests.integration.agent.harness import running
from tests.integration.agent.network.private_network import private_network

pytestmark = pytest.mark.needs("netns")

OUTER = "172.31.0.1"
IPV6 = pytest.mark.needs("ipv6")


@pytest.fixture(autouse=True)
def network():
    with private_network() as made:
        made.ip("route delete default")  # a connection to `OUTER` fails at once
        yield


@pytest.mark.parametrize(
    ("advertised", "is_own", "bound", "reached"),
    [
        (OUTER, True, "0.0.0.0", "127.0.0.1"),
        pytest.param(OUTER, True, "::", "::1", marks=IPV6),
        (OUTER, True, "10.0.1.1", "10.0.1.1"),
        (OUTER, True, "127.0.0.1", None),
        (OUTER, False, "0.0.0.0", None),
        ("10.0.2.1", True, "10.0.1.1", None),
        pytest.param("::1", True, "0.0.0.0", None, marks=IPV6),
    ],
)
def test_only_a_host_behind_nat_tries_the_listeners_that_other_hosts_may_reach(
    advertised, is_own, bound, reached
):
    family = socket.AF_INET6 if ":" in bound else socket.AF_INET
    with (
        socket.create_server((bound, 8000), family=family),
        socket.create_server(("0.0.0.0", 8001)),  # another service
        connect((advertised, 8000), is_own=is_own) or nullcontext() as connection,
    ):
        assert (connection and connection.getpeername()[0]) == reached


@pytest.mark.parametrize(
    ("advertised", "is_own", "is_behind_nat"),
    [(OUTER, True, True), (OUTER, False, False), ("10.0.1.1", True, False)],
)
def test_only_a_host_behind_nat_may_serve_at_a_port_that_it_cannot_reach(advertised, is_own, is_behind_nat):
    result = probe((advertised, 9000), "", {}, is_own=is_own)
    assert (bool(result.problem), result.is_behind_nat) == (True, is_behind_nat)


@pytest.mark.trio
async def test_command_knows_the_address_that_its_agent_advertises():
    async def problem(host, address):
        await host.view()
        with host._client, host._subscription:  # a command leaves them open until it exits
            return (await host.probe((address, 8000), "", {}, 0, CheckScope.REDIRECTS, NO_SKIPS)).problem

    async with running("web", "10.0.1.1", advertise=f"{OUTER}:7946") as agent:
        host = RealHost((str(agent.rpc_address), ""), "x", print, None)
        with socket.create_server(("0.0.0.0", 8000)):
            assert not await trio.to_thread.run_sync(host.run, problem(host, OUTER))
