"""A host behind NAT cannot reach the address that it advertises, so its check tries the local listeners."""

import socket
from contextlib import nullcontext

import pytest
import trio

from gossip.deploy.host import CheckScope
from gossip.deploy_host.real_host import RealHost
from gossip.deploy_host.service_socket import connect
from tests.integration.agent.harness import running
from tests.integration.agent.network.private_network import private_network

pytestmark = pytest.mark.needs("netns")

PUBLIC = "192.0.2.1"
IPV6 = pytest.mark.needs("ipv6")


@pytest.fixture(autouse=True)
def network():
    with private_network() as made:
        made.ip("route delete default")  # a connection to `PUBLIC` fails at once
        yield


@pytest.mark.parametrize(
    ("advertised", "is_own", "bound", "reached"),
    [
        (PUBLIC, True, "0.0.0.0", "127.0.0.1"),
        pytest.param(PUBLIC, True, "::", "::1", marks=IPV6),
        (PUBLIC, True, "10.0.1.1", "10.0.1.1"),
        (PUBLIC, True, "127.0.0.1", None),
        (PUBLIC, False, "0.0.0.0", None),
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


@pytest.mark.trio
async def test_command_knows_the_address_that_its_agent_advertises():
    async def problem(host, address):
        await host.view()
        with host._client, host._subscription:  # a command leaves them open until it exits
            return (await host.probe((address, 8000), "", {}, 0, CheckScope.REDIRECTS)).problem

    async with running("web", "10.0.1.1", advertise=f"{PUBLIC}:7946") as agent:
        host = RealHost((str(agent.rpc_address), ""), "x", print, None)
        with socket.create_server(("0.0.0.0", 8000)):
            assert not await trio.to_thread.run_sync(host.run, problem(host, PUBLIC))
