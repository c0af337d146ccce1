"""Tests mDNS discovery between our agents and Serf. Each agent runs in its own network namespace."""

import pytest

from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually

pytest.importorskip("zeroconf", reason="zeroconf IS NOT INSTALLED: pip install 'gossip-agent[mdns]'")
pytestmark = [pytest.mark.system, pytest.mark.needs("netns", "ipv6")]

READY_FOR_IPV6 = (
    *("sh", "-c"),
    "for _ in $(seq 200); do"
    " ip -6 -o addr show dev eth0 scope link -tentative | grep -q fe80 && break; sleep 0.05; done\n"
    'exec "$@"',
    "sh",
)
"""A command prefix that waits for an IPv6 address first. Without one, Serf abandons its first mDNS poll."""
DISCOVER = ("-profile=local", "-discover=web")


def wait_for_cluster(*agents):
    """Wait until all of `agents` know each other."""
    names = {agent.name for agent in agents}
    logs = "\n".join(agent.log.read_text() for agent in agents)
    eventually(lambda: all(set(agent.members()) == names for agent in agents), 30, f"{names} to meet: {logs}")


def test_agents_discover_their_own_cluster_and_not_another(net):
    first = net.start("first", *DISCOVER)
    other_cluster = net.start("stranger", "-profile=local", "-discover=db")
    second = net.start("second", *DISCOVER)
    wait_for_cluster(first, second)
    wait_for_cluster(other_cluster)


def test_discovery_works_with_only_ipv6_on_one_interface(net):
    only = ("-mdns-disable-ipv4", "-mdns-iface=eth0")
    first = net.start("first", *DISCOVER, *only, starter=(*READY_FOR_IPV6, *OURS))
    second = net.start("second", *DISCOVER, *only, starter=(*READY_FOR_IPV6, *OURS))
    wait_for_cluster(first, second)


def test_ipv6_discovery_on_all_interfaces_skips_loopback(net):
    first, second = (
        net.start(name, *DISCOVER, "-mdns-disable-ipv4", starter=(*READY_FOR_IPV6, *OURS))
        for name in ("first", "second")
    )
    wait_for_cluster(first, second)
    assert "zeroconf" not in first.log.read_text() + second.log.read_text()


@pytest.mark.serf
@pytest.mark.parametrize("programs", [(OURS, SERF), (SERF, OURS)], ids=["ours-first", "serf-first"])
def test_our_agent_and_serf_discover_each_other_in_either_start_order(net, programs):
    starters = [(*READY_FOR_IPV6, *SERF) if program == SERF else () for program in programs]
    first = net.start("first", *DISCOVER, program=programs[0], starter=starters[0])
    second = net.start("second", *DISCOVER, program=programs[1], starter=starters[1])
    wait_for_cluster(first, second)
    joined = {SERF: "agent.mdns: Joined", OURS: "joined discovered agents"}
    # Either side may do the join: Serf does if its first poll is still listening when our agent announces.
    logs = [(agent.log, joined[program]) for agent, program in zip((first, second), programs, strict=True)]
    eventually(lambda: any(text in log.read_text() for log, text in logs), 20, f"either to join: {logs}")
