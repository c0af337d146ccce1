"""Where the images' seed ``gossip`` leads without a label or a key. The test plays Docker's DNS server."""

import socket
import threading
from contextlib import asynccontextmanager
from ipaddress import ip_address
from socketserver import BaseRequestHandler, UDPServer

import pytest
import trio

from gossip.agent import docker_dns
from gossip.agent.config import image_defaults
from gossip.agent.tasks.default_seed import Project, refused_among
from gossip.wire.address import Address
from tests.integration.agent.harness import statuses
from tests.integration.agent.keys_harness import OLD
from tests.integration.agent.network.private_network import PORT, agent_at, logged

pytestmark = pytest.mark.needs("netns", "iptables")

ME, FIRST, SECOND, SILENT = "10.0.1.2", "10.0.1.3", "10.0.1.4", "10.0.1.5"
WARNING = "not joining a seed without a label or a key"
GIVING_UP = "cannot join the cluster: giving up"
SERVER = {"tags": {"svc.web": "8000"}}
SEVERAL_CHECKS = 30.0


def wire_name(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in f"{name}.".encode().split(b"."))


@pytest.fixture
def container(dns, monkeypatch):
    """Return a function that gives an address a container's name and a service's alias."""
    names = {}

    class Handler(BaseRequestHandler):
        def handle(self):
            query, server = self.request
            name = names.get(query[12:-4], b"")
            record = name and bytes.fromhex("c00c 000c 0001 00000258") + len(name).to_bytes(2) + name
            header = query[:2] + bytes.fromhex(f"8000 0001 {bool(name):04x} 0000 0000")
            server.sendto(header + query[12:] + record, self.client_address)

    def add(address: str, name: str, service: str) -> None:
        names[wire_name(ip_address(address).reverse_pointer)] = wire_name(f"{name}.shared")
        dns.hosts.setdefault(f"{service}.shared.", []).append(address)

    host_name = socket.gethostname().partition(".")[0]
    files = {"/etc/resolv.conf": "nameserver 127.0.0.11", "/etc/hosts": f"{ME} {host_name}"}
    monkeypatch.setattr(docker_dns, "read_file", files.get)
    monkeypatch.setattr(docker_dns, "DNS_TIMEOUT", 60.0)
    monkeypatch.setattr(image_defaults, "IS_IN_IMAGE", True)
    with UDPServer(docker_dns.DOCKER_DNS, Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield add
        server.shutdown()


@asynccontextmanager
async def among_two(seed="gossip", shared=None, **settings):
    """Run the agent under test next to two agents without seeds, until it has checked its seed repeatedly."""
    shared = shared or {}
    async with (
        agent_at("first", FIRST, **shared),
        agent_at("second", SECOND, **shared),
        agent_at("me", ME, retry_join=(seed,), retry_interval=1.0, **shared, **settings) as me,
    ):
        await trio.sleep(SEVERAL_CHECKS)
        yield me


@pytest.mark.parametrize(
    ("own", "service", "first", "second"),
    [
        ("shop-web-1", "web", "shop-haproxy-1", "blog-haproxy-1"),
        ("shop_web_1", "web", "shop_haproxy_1", "blog_haproxy_1"),
        ("shop-web-12.unchecked", "web", "shop_haproxy_1", "blog-haproxy-1"),
        ("0123456789ab_shop-web-1", "web", "shop-haproxy-1", "blog-haproxy-1"),
        ("shop-web-1", "web", "0123456789ab_shop-haproxy-1", "blog-haproxy-1"),
        ("shop-web-1", "web", "shop-haproxy-1", "shop-staging-haproxy-1"),
        ("shop-staging-web-1", "web", "shop-staging-haproxy-1", "shop-haproxy-1"),
        ("shop-staging-web-1", "staging-web", "shop-haproxy-1", "shop-staging-haproxy-1"),
        ("shop-web-1", "web", "shop-haproxy-1", "named-by-hand"),
        ("shop-web-1", "web", "named-by-hand", "blog-haproxy-1"),
    ],
)
async def test_server_joins_only_its_own_project(
    autojump_clock, container, dns, caplog, own, service, first, second
):
    container(ME, own, service)
    container(FIRST, first, "haproxy")
    container(SECOND, second, "haproxy")
    dns.hosts["gossip"] = [FIRST, SECOND]
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me", "first"}
    ((reason, remedy),) = logged(caplog, WARNING, "reason", "remedy")
    assert SECOND in reason
    assert "GOSSIP_LABEL" in remedy


async def test_server_waits_for_its_own_load_balancer_and_doctor_says_why(autojump_clock, container, dns):
    container(ME, "shop-web-1", "web")
    container(FIRST, "shop-haproxy-1", "haproxy")
    container(SECOND, "blog-haproxy-1", "haproxy")
    dns.hosts["gossip"] = [SECOND]
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me"}
        assert "another Compose project" in str((await me.doctor.examine()).notices)
        dns.hosts["gossip"].append(FIRST)
        await trio.sleep(SEVERAL_CHECKS)
        assert statuses(me).keys() == {"me", "first"}


async def test_server_waits_for_a_silent_container_of_its_project(autojump_clock, container, dns, caplog):
    container(ME, "shop-web-1", "web")
    container(SILENT, "shop-haproxy-1", "haproxy")
    dns.hosts["gossip"] = [SILENT, SECOND]
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me"}
    assert not logged(caplog, GIVING_UP)


async def test_two_load_balancers_of_one_project_need_no_label(autojump_clock, container, dns, caplog):
    container(ME, "my-shop-web-1", "web")
    container(FIRST, "my-shop-haproxy-1", "haproxy")
    container(SECOND, "my-shop-haproxy-2-1", "haproxy-2")
    dns.hosts["gossip"] = [ME, FIRST, SECOND]
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me", "first", "second"}
    assert not logged(caplog, WARNING)


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize("found", [[FIRST], [ME, FIRST]])
async def test_server_joins_the_only_other_address_whatever_its_project(autojump_clock, dns, found):
    dns.hosts["gossip"] = found
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me", "first"}


@pytest.mark.usefixtures("container")
async def test_server_that_cannot_tell_the_sites_apart_stops(autojump_clock, dns, caplog):
    dns.hosts["gossip"] = [FIRST, SECOND]
    async with among_two(**SERVER) as me:
        assert statuses(me).keys() == {"me"}
        assert "GOSSIP_LABEL" in me.stop_reason
    assert logged(caplog, GIVING_UP)


@pytest.mark.usefixtures("container")
async def test_load_balancer_that_cannot_tell_the_sites_apart_keeps_running_alone(
    autojump_clock, dns, caplog
):
    dns.hosts["gossip"] = [ME, FIRST]
    async with among_two() as me:
        assert statuses(me).keys() == {"me"}
    assert len(logged(caplog, "join failed: retrying")) > 1
    assert not logged(caplog, GIVING_UP)


@pytest.mark.parametrize(
    ("seed", "shared"),
    [(f"gossip:{PORT}", {}), ("gossip", {"label": "shop"}), ("gossip", {"encrypt_key": OLD})],
    ids=["chosen-seed", "label", "key"],
)
async def test_site_may_span_projects(autojump_clock, container, dns, seed, shared):
    container(ME, "blog-web-1", "web")
    container(FIRST, "shop-haproxy-1", "haproxy")
    dns.hosts["gossip"] = [FIRST, SECOND]
    async with among_two(seed, shared, **SERVER) as me:
        assert statuses(me).keys() == {"me", "first", "second"}


def test_address_of_each_family_leaves_no_choice():
    both = dict.fromkeys([Address(FIRST, PORT), Address("fd00::3", PORT)], Project.UNKNOWN)
    assert refused_among(both) == []
