"""Agents in network namespaces find each other, and advertise the addresses through which they did."""

import pytest

from tests.integration.networks.hosts import (
    EVERYWHERE,
    GATEWAY_NETWORK,
    TIMEOUT,
    Names,
    behind,
    inside,
    wait_for_cluster,
)
from tests.support.agents import SERF
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.needs("netns")]


@pytest.mark.serf
def test_late_seed_never_learns_the_address_that_leads_to_old_peers(net, tmp_path):
    names = Names(tmp_path)
    seed = net.start("seed", program=SERF)  # Serf would reject a correction
    seeds = ("-retry-join=172.20.0.5", "-retry-join=gossip")
    task = net.start("task", *EVERYWHERE, *seeds, starter=names.starter, network=GATEWAY_NETWORK)
    names.resolve_seed_to(seed.host)
    wait_for_cluster(seed, task)
    assert seed.members()["task"].address == f"{task.host}:7946"


def test_first_incoming_join_decides_and_later_joins_change_nothing(net):
    seed = net.start("seed", *EVERYWHERE, network=GATEWAY_NETWORK)
    first = net.start("first", f"-join={seed.host}")
    wait_for_cluster(seed, first)
    assert first.members()["seed"].address == f"{seed.host}:7946"
    net.start("other", *EVERYWHERE, "-join=10.98.0.1", network=behind(seed.namespace, "10.98.0", "eth1"))
    eventually(lambda: "other" in seed.members(), TIMEOUT, "the second join")
    assert seed.run("join", "10.98.0.2").returncode == 0
    assert seed.members()["seed"].address == f"{seed.host}:7946"


def test_configured_address_is_kept(net):
    seed = net.start("seed")
    net.start("task", *EVERYWHERE, "-advertise=172.18.0.3", f"-join={seed.host}", network=GATEWAY_NETWORK)
    eventually(lambda: "task" in seed.members(), TIMEOUT, "the join")
    assert seed.members()["task"].address == "172.18.0.3:7946"


def test_groups_that_start_apart_merge_when_the_name_resolves_to_both(net, tmp_path):
    views, agents = [Names(tmp_path / "east"), Names(tmp_path / "west")], []
    for number, names in enumerate(views):
        seed = net.start(f"seed-{number}")
        names.resolve_seed_to(seed.host)
        web = net.start(f"web-{number}", "-retry-join=gossip", starter=names.starter)
        wait_for_cluster(seed, web)
        agents += seed, web
    views[0].resolve_seed_to(*(agent.host for agent in agents))
    wait_for_cluster(*agents)


def test_seed_is_contacted_while_another_lookup_hangs(net, tmp_path):
    seed = net.start("seed")
    seed.forbid("-p", "udp", "--dport", "53")
    *mounts, python, _, _ = Names(tmp_path, server=seed.host).starter
    without_timeout = (
        "from gossip.serving import resolve; from gossip.cli.main import main; "
        "resolve.RESOLVE_TIMEOUT = 3600; main()"
    )
    starter = (*mounts, python, "-c", without_timeout)
    seeds = ("-join=hangs.test", f"-join={seed.host}")
    task = net.start("task", *EVERYWHERE, *seeds, starter=starter, network=GATEWAY_NETWORK)
    wait_for_cluster(seed, task)
    assert seed.members()["task"].address == f"{task.host}:7946"
    assert "hangs.test" not in task.log.read_text()


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("has_docker", [False, True])
def test_hosts_that_share_only_ipv6_form_a_cluster(net, has_docker):
    agents = []
    for number in (1, 2):
        network = ["addr flush dev eth0", f"addr add fd00::{number}/64 dev eth0 nodad"]
        network += GATEWAY_NETWORK if has_docker else ()
        agents.append(net.start(f"n{number}", *EVERYWHERE, "-retry-join=fd00::1", network=network))
    wait_for_cluster(*agents)
    assert {row.address for row in agents[0].members().values()} == {"[fd00::1]:7946", "[fd00::2]:7946"}


def dual_stack_seed(net, names, *options):
    """Start an agent with IPv4 and IPv6, and make the seed's name resolve to both addresses."""
    seed = net.start("seed", *options, network=["addr add fd00::1/64 dev eth0 nodad"])
    names.resolve_seed_to(seed.host, "fd00::1")
    return seed


ONLY_IPV6 = ("addr flush dev eth0", "addr add fd00::2/64 dev eth0 nodad")


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("flag", ["-retry-join", "-join"])
def test_host_whose_ipv4_address_comes_late_advertises_ipv4(net, tmp_path, flag):
    names = Names(tmp_path)
    seed = dual_stack_seed(net, names, "-bind=:7946")
    without_limit = (
        "from gossip.agent.node import advertise; advertise.IPV4_HEAD_START = 3600; "
        "from gossip.cli.main import main; main()"
    )
    starter = (*names.starter[:-2], "-c", without_limit)
    web = net.start("web", "-bind=:7946", f"{flag}=gossip", starter=starter, network=ONLY_IPV6)
    assert list(web.members()) == ["web"]
    inside(web.namespace, f"ip addr add {web.host}/24 dev eth0")
    wait_for_cluster(seed, web)
    assert seed.members()["web"].address == f"{web.host}:7946"


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("flag", ["-retry-join", "-join"])
def test_host_without_ipv4_joins_a_dual_stack_seed(net, tmp_path, flag):
    names = Names(tmp_path)
    seed = dual_stack_seed(net, names, "-bind=:7946")
    web = net.start("web", "-bind=:7946", f"{flag}=gossip", starter=names.starter, network=ONLY_IPV6)
    wait_for_cluster(seed, web)
    assert seed.members()["web"].address == "[fd00::2]:7946"


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize(("bind", "bound"), [("0.0.0.0:7946", "0.0.0.0:7946"), (":7946", "[::]:7946")])
def test_explicit_ipv4_wildcard_keeps_ipv6_closed_and_the_log_has_the_real_address(
    net, tmp_path, bind, bound
):
    seed = dual_stack_seed(net, Names(tmp_path), f"-bind={bind}")
    outside = net.start("outside", "-bind=:7946", network=ONLY_IPV6)
    assert (outside.run("join", "fd00::1").returncode == 0) is (bound == "[::]:7946")
    assert f"bind={bound}" in seed.log.read_text()


def test_error_for_port_7946_names_swarm(net):
    second = net.start("second", *EVERYWHERE, after=net.start("first"), waits=False)
    assert second.wait(TIMEOUT) == 1
    assert "udp 0.0.0.0:7946: address already in use (by Docker Swarm or" in second.log.read_text()
