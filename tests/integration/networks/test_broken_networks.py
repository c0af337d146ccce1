"""Where the network cannot work, ``doctor``, ``ready`` and ``status`` name the cause."""

import sys
from types import SimpleNamespace

import pytest

from tests.integration.networks.hosts import EVERYWHERE, TIMEOUT, Names, behind, inside, wait_for_cluster
from tests.support.waiting import eventually

pytestmark = [pytest.mark.soak, pytest.mark.needs("netns")]

WEB = (*EVERYWHERE, "-service=web=7946")  # the agent's own port stands in for an application


def assert_named(agent, cause):
    eventually(lambda: cause in agent.run("status").stdout, TIMEOUT, lambda: agent.log.read_text())
    doctor = agent.run("doctor")
    assert doctor.returncode == 1
    assert cause in doctor.stdout
    assert cause in agent.run("ready").stderr


def docker_host(net):
    """Return a host that translates the addresses of its containers."""
    namespace, host = net.place()
    inside(namespace, "echo 1 >/proc/sys/net/ipv4/ip_forward")
    inside(namespace, "iptables -t nat -A POSTROUTING -s 172.16.0.0/12 -o eth0 -j MASQUERADE")
    return SimpleNamespace(namespace=namespace, host=host)


def test_silent_seed_address_is_named_but_not_a_container_without_an_agent(net, tmp_path):
    names, seed, (_, without_agent) = Names(tmp_path), net.start("seed"), net.place()
    names.resolve_seed_to(seed.host, without_agent, "10.99.0.77")
    web = net.start("web", *WEB, "-retry-join=gossip", starter=names.starter)
    assert_named(web, "the seed gossip does not respond to web at 10.99.0.77:7946:")
    names.resolve_seed_to(seed.host)
    eventually(lambda: "seed" not in web.run("status").stdout, TIMEOUT, "the warning to end")


def test_retired_seed_of_a_single_join_is_no_network_fault(net, tmp_path):
    names, seed = Names(tmp_path), net.start("seed")
    names.resolve_seed_to(seed.host)
    web = net.start("web", *WEB, "-join=gossip", starter=names.starter)
    wait_for_cluster(seed, web)
    names.resolve_seed_to("10.99.0.77")
    doctor = web.run("doctor")
    assert doctor.returncode == 0, doctor.stdout


def test_seed_without_an_address_is_named(net, tmp_path):
    web = net.start("web", *WEB, "-retry-join=gossip", starter=Names(tmp_path).starter)
    assert_named(web, "its seed gossip resolves to no address")


def test_member_in_two_networks_is_named_on_both_sides(net):
    seed = net.start("seed", *WEB)
    wait_for_cluster(seed, net.start("shop", f"-join={seed.host}"))
    network = (*behind(seed.namespace, "10.98.0", "eth1"), "route del default")
    blog = net.start("blog", *WEB, "-retry-join=10.98.0.1", network=network)
    assert_named(blog, "it sends from 10.98.0.1, so it is in two networks")
    assert_named(seed, "seed is in two networks: it reaches blog from 10.98.0.1")


def test_bridge_network_is_named_on_both_sides(net):
    seed, host = net.start("seed", *WEB), docker_host(net)
    inside(seed.namespace, "ip route del default")
    web = net.start(
        "web", *WEB, f"-retry-join={seed.host}", network=behind(host.namespace, "172.17.0", "docker0")
    )
    assert_named(web, "it is in a bridge network that other hosts cannot reach")
    assert_named(seed, "behind a bridge network's NAT")


@pytest.mark.parametrize("subnet", ["172.17.0", "172.18.0"], ids=["same address", "other address"])
def test_bridge_networks_on_two_hosts_are_named(net, subnet):
    first, second = docker_host(net), docker_host(net)
    inside(first.namespace, "iptables -t nat -A PREROUTING -i eth0 -j DNAT --to 172.17.0.2")
    seed = net.start("seed", *WEB, network=behind(first.namespace, "172.17.0", "docker0"))
    web = net.start(
        "web", *WEB, f"-retry-join={first.host}", network=behind(second.namespace, subnet, "docker0")
    )
    for agent in (web, seed):
        assert_named(agent, "bridge networks of two hosts")


def test_stale_nat_entry_is_named(net):
    seed, host = net.start("seed", *WEB), docker_host(net)
    container, _ = net.place()
    for command in behind(host.namespace, "172.17.0", "docker0"):
        inside(container, f"ip {command}")
    inside(host.namespace, "echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout")
    send = (
        f"s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 7946)); s.sendto(b'', ('{seed.host}', 7946))"
    )
    inside(container, f'{sys.executable} -c "import socket; {send}"')
    web = net.start("web", *WEB, f"-retry-join={seed.host}", after=host)
    assert_named(seed, "a stale NAT entry diverts the datagrams for web")
    assert_named(web, "stale NAT entry")


def test_crashed_member_is_no_network_fault(net):
    seed = net.start("seed", *WEB)
    web = net.start("web", f"-join={seed.host}")
    wait_for_cluster(seed, web)
    inside(web.namespace, "ip link set eth0 down")
    eventually(lambda: seed.statuses()["web"] == "failed", TIMEOUT, "the failure")
    assert "WARNING" not in seed.run("status").stdout
