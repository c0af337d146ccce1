"""Tests which address an agent advertises on a machine that has several."""

import pytest

from tests.support.agents import OURS, SERF
from tests.support.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.system, pytest.mark.needs("netns", "ipv6")]

EVERYWHERE = ("-bind=0.0.0.0", "-profile=local")
BRIDGE = ("link add br9 type bridge", "addr add 172.17.0.1/16 dev br9", "link set br9 up")
"""Commands that add a second private address, like the bridge that Docker creates on every host."""
HOST_WITH_BRIDGE = (*BRIDGE, "route replace default via 10.99.0.254 dev eth0")
ROUTE_THROUGH_THE_BRIDGE = (*BRIDGE, "route replace default via 172.17.0.2 dev br9")
"""Mimics a Docker Swarm task, where the default route is not on the network that the members share."""


def advertised(agent):
    return agent.members()[agent.name].address.rpartition(":")[0]


@pytest.mark.serf
@pytest.mark.parametrize("network", [HOST_WITH_BRIDGE, ROUTE_THROUGH_THE_BRIDGE], ids=["host", "task"])
def test_without_seeds_the_default_route_address_is_advertised_as_in_serf(net, network):
    for number, program in enumerate((OURS, SERF)):
        agent = net.start(f"n{number}", *EVERYWHERE, program=program, network=network)
        assert advertised(agent) == ("172.17.0.1" if network is ROUTE_THROUGH_THE_BRIDGE else agent.host)


def test_with_seeds_the_address_that_reaches_them_is_advertised(net):
    first = net.start("first", "-profile=local")
    second = net.start("second", *EVERYWHERE, f"-join={first.host}", network=ROUTE_THROUGH_THE_BRIDGE)
    assert advertised(second) == second.host
    eventually(lambda: first.statuses() == {"first": "alive", "second": "alive"}, 20, "both to meet")


def test_advertised_address_is_corrected_once_a_seed_resolves(net, tmp_path):
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n")
    own_names = ("unshare", "-m", "sh", "-c", f'mount --bind {hosts} /etc/hosts && exec "$@"', "sh", *OURS)
    seed = ("-retry-join=web.internal", "-retry-interval=1s")
    agent = net.start("a", *EVERYWHERE, *seed, starter=own_names, network=ROUTE_THROUGH_THE_BRIDGE)
    assert advertised(agent) == "172.17.0.1"
    with hosts.open("a") as names:
        names.write(f"{agent.host} web.internal\n")  # the name resolves to the agent itself, as in Swarm
    eventually(lambda: advertised(agent) == agent.host, 30, "the guess to be corrected")


LINK_LOCAL_FIRST = (
    "addr flush dev eth0",
    "addr add 169.254.7.7/16 dev eth0",
    "addr add 10.99.1.7/24 dev eth0",
)
IPV6_ONLY = ("addr flush dev eth0", "addr add fd00::7/64 dev eth0 nodad")


@pytest.mark.serf
@pytest.mark.parametrize(
    ("network", "expected"), [(LINK_LOCAL_FIRST, "10.99.1.7"), (IPV6_ONLY, "fd00::7")], ids=["IPv4", "IPv6"]
)
def test_iface_flag_selects_the_same_address_as_serf(net, network, expected):
    for number, program in enumerate((OURS, SERF)):
        agent = net.start(f"n{number}", "-bind=0.0.0.0", "-iface=eth0", program=program, network=network)
        assert advertised(agent).strip("[]") == expected


@pytest.mark.serf
def test_bind_address_on_a_different_interface_is_rejected_as_in_serf(net):
    for number, program in enumerate((OURS, SERF)):
        agent = net.start(f"n{number}", "-bind=127.0.0.1", "-iface=eth0", program=program, waits=False)
        assert agent.wait(TIMEOUT) == 1
        assert "127.0.0.1" in agent.log.read_text()
