"""An agent advertises the address that stays with its host, whichever address its first join uses."""

import socket
import subprocess
from pathlib import Path

import pytest
import trio

from gossip.agent.node import interfaces
from gossip.system.addresses import MISSED_CHECKS
from tests.integration.agent.network.private_network import PORT, advertised, agent_at
from tests.support.waiting import eventually

pytestmark = [pytest.mark.needs("netns"), pytest.mark.usefixtures("dns")]

OWN, PEER, SECOND = "10.0.5.11", "10.0.5.2", "10.0.5.100"
OWN_6, SECOND_6 = "fd00::11", "fd00::100"
STATIC = f"address add {OWN}/24 dev eth1"
LEASE = f"{STATIC} valid_lft 3600 preferred_lft 3600"


def peer_routed_from(source):
    return f"route replace local {PEER} dev lo src {source}"


def another_interface(name, options=""):
    return f"link add {name} {options} up mtu 1200 type veth"


# The host's setup, the address at which its first peer reaches it, and the address to advertise.
HOSTS = {
    "keepalived": ([STATIC, f"address add {SECOND}/32 dev eth1"], SECOND, OWN),
    "keepalived before the lease": ([f"address add {SECOND}/32 dev eth1", LEASE], SECOND, OWN),
    "keepalived with a virtual MAC": (
        [STATIC, another_interface("vrrp.51"), f"address add {SECOND}/32 dev vrrp.51"],
        SECOND,
        OWN,
    ),
    "keepalived with a virtual MAC and a prefix": (
        [STATIC, another_interface("vip", "address 00:00:5e:00:01:33"), f"address add {SECOND}/24 dev vip"],
        SECOND,
        OWN,
    ),
    "secondary with a label": ([STATIC, f"address add {SECOND}/24 dev eth1 label eth1:0"], SECOND, OWN),
    "lease with a secondary": ([LEASE, f"address add {SECOND}/24 dev eth1"], OWN, OWN),
    "lease and another subnet": ([LEASE, "address add 10.0.6.1/24 dev eth1"], "10.0.6.1", "10.0.6.1"),
    "lease and a routed address": ([LEASE, "address add 10.0.6.1/32 dev eth1"], "10.0.6.1", "10.0.6.1"),
    "two interfaces in one subnet": (
        [STATIC, another_interface("eth2"), f"address add {SECOND}/24 dev eth2"],
        SECOND,
        SECOND,
    ),
    "Docker bridge": (
        [STATIC, another_interface("docker0"), "address add 172.17.0.1/16 dev docker0"],
        "172.17.0.1",
        "10.0.1.1",
    ),
}


@pytest.mark.parametrize("name", HOSTS)
async def test_first_peer_learns_the_permanent_address(autojump_clock, network, name):
    setup, reached_at, expected = HOSTS[name]
    network.ip("\n".join([*setup, peer_routed_from(OWN)]))
    async with agent_at("a", "", 7000) as a, agent_at("b", PEER) as b:
        await b.join(f"{reached_at}:7000")
        assert advertised(a) == advertised(b) == expected


@pytest.mark.parametrize("dials", [True, False], ids=["outgoing", "incoming"])
@pytest.mark.parametrize(
    "second",
    [f"{SECOND}/32 dev wg0", f"{SECOND} peer {PEER}/32 dev wg0", f"{SECOND}/24 dev eth1"],
    ids=["tunnel", "point-to-point", "source of a route"],
)
async def test_address_that_is_routed_to_the_peers_stays(autojump_clock, network, second, dials):
    """The other address's subnet contains it, but the peers may be unable to reach that address."""
    setup = [STATIC, another_interface("wg0"), f"address add {second}", peer_routed_from(SECOND)]
    network.ip("\n".join(setup))
    async with agent_at("a", "", 7000) as a, agent_at("b", PEER) as b:
        await (a.join(f"{PEER}:{PORT}") if dials else b.join(f"{SECOND}:7000"))
        assert advertised(a) == advertised(b) == SECOND


async def test_agent_that_joins_its_own_hosts_floating_address_does_not_adopt_it(autojump_clock, network):
    network.ip(f"{STATIC}\naddress add {SECOND}/32 dev eth1")
    async with agent_at("a", "", 7000) as a, agent_at("b", "") as b:
        await a.join(f"{SECOND}:{PORT}")
        assert advertised(a) == advertised(b, "b") == OWN


@pytest.mark.parametrize("setting", ["advertise", "bind"])
async def test_configured_address_wins(autojump_clock, network, setting):
    network.ip(f"{STATIC}\naddress add {SECOND}/32 dev eth1\n{peer_routed_from(OWN)}")
    started = agent_at("a", SECOND, 7000) if setting == "bind" else agent_at("a", "", 7000, advertise=SECOND)
    async with started, agent_at("b", PEER) as b:
        await b.join(f"{SECOND}:7000")
        assert advertised(b) == SECOND


@pytest.mark.parametrize("settings", [{}, {"interface": "eth0"}], ids=["guess", "iface"])
async def test_agent_starts_with_the_lease_and_follows_it(autojump_clock, network, settings):
    lease = "dev eth0 valid_lft 3600 preferred_lft 3600"
    network.ip(f"address add {SECOND}/32 dev eth0\naddress add {OWN}/24 {lease}")
    network.ip("address del 10.0.1.1/32 dev eth0")
    async with agent_at("a", "", 7000, **settings) as a:
        assert advertised(a) == OWN
        if not settings:  # with --iface, the sockets are bound to the address
            network.ip(f"address del {OWN}/24 dev eth0\naddress add 10.0.5.12/24 {lease}")
            await trio.sleep(MISSED_CHECKS + 2)
            assert advertised(a) == "10.0.5.12"


async def test_join_chooses_the_address_if_the_kernel_tells_no_details(autojump_clock, network, monkeypatch):
    monkeypatch.setattr(socket, "NETLINK_ROUTE", 255)  # the socket cannot be opened, as in a sandbox
    network.ip(f"{STATIC}\naddress add {SECOND}/32 dev eth1\n{peer_routed_from(OWN)}")
    async with agent_at("a", "", 7000), agent_at("b", PEER) as b:
        await b.join(f"{SECOND}:7000")
        assert advertised(b) == SECOND


def enable_privacy_extensions(interface):
    settings = Path("/proc/sys/net/ipv6/conf", interface)
    (settings / "accept_dad").write_text("0")
    (settings / "use_tempaddr").write_text("2")


def wait_until_local(address):
    def routes():
        command = ["ip", "-6", "route", "show", "table", "local", address]
        return subprocess.run(command, capture_output=True, check=True).stdout

    eventually(routes, what=f"a route to {address}")


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("kind", ["/128 nodad", "/64 nodad", "/64 nodad preferred_lft 0"])
async def test_floating_ipv6_address_is_not_advertised(autojump_clock, network, kind):
    network.add_ipv6("eth1", OWN_6)
    network.ip(f"address add dev eth1 {SECOND_6}{kind}")
    wait_until_local(SECOND_6)
    async with agent_at("a", "[::]", 7000) as a, agent_at("b", "[::]") as b:
        await b.join(f"[{SECOND_6}]:7000")
        assert advertised(a) == advertised(b, "b") == OWN_6


@pytest.mark.needs("ipv6")
async def test_temporary_address_is_not_advertised(autojump_clock, network):
    network.add_ipv6("eth1", "fd00:2::1")
    enable_privacy_extensions("eth1")
    network.ip(f"address add {OWN_6}/64 dev eth1 nodad mngtmpaddr valid_lft 3600 preferred_lft 3600")
    network.ip("address del fd00:2::1/64 dev eth1")
    (temporary,) = {host for _, host in interfaces.interface_addresses() if host.startswith("fd")} - {OWN_6}
    wait_until_local(OWN_6)
    wait_until_local(temporary)
    async with agent_at("a", "[::]", 7000) as a, agent_at("b", "[::]") as b:
        assert advertised(a) == OWN_6
        await a.join(f"[{temporary}]:{PORT}")  # the kernel uses a local destination as the source
        assert advertised(a) == advertised(b, "b") == OWN_6
