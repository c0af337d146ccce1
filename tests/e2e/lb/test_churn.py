"""haproxy.cfg follows hosts that vanish, return and are replaced."""

import re
import time
from contextlib import ExitStack

import pytest

from tests.e2e.lb.outages import in_private_network, packet_loss, start_host
from tests.support.http_client import request
from tests.support.load import HTTP_PORT, REQUEST_TIMEOUT, Http, Traffic
from tests.support.site import TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.soak,
    pytest.mark.haproxy,
    pytest.mark.timeout(1200),
    pytest.mark.needs("netns", "iptables", "nginx"),
]

HOSTS, REPLACEMENTS, INTERVAL = 6, 120, 5.0


def configured(balancer):
    return set(re.findall(r" server (web-\d+) ", balancer.config.read_text()))


def visit(balancer, cookie=""):
    """Return the name of the host that responds, and the client's cookie."""
    response = request((balancer.address, HTTP_PORT), "/name", {"Cookie": cookie})
    return response.text, response.headers.get("Set-Cookie", cookie).partition(";")[0]


def return_after_outage(folder):
    with Site(folder) as site:
        balancer = site.add_balancer('[lb.haproxy]\nsticky_cookie = "SRV"\n')
        sticky, by_balancer, by_haproxy, by_host, *others = (start_host(site) for _ in range(8))
        site.wait_until_idle()
        cookies = dict(visit(balancer) for _ in range(40))
        assert balancer.command("drain", by_balancer.name).returncode == 0
        balancer.ask_haproxy(f"set server web/{by_haproxy.name} state drain")
        assert by_host.gossip("drain").returncode == 0

        with packet_loss(sticky), packet_loss(by_balancer), packet_loss(by_haproxy), packet_loss(by_host):
            eventually(
                lambda: configured(balancer) == {each.name for each in others}, 2 * TIMEOUT, balancer.status
            )

        returned = {sticky.name: "UP", by_balancer.name: "DRAIN", by_haproxy.name: "DRAIN"}
        eventually(lambda: returned.items() <= balancer.servers().items(), TIMEOUT, balancer.status)
        eventually(lambda: by_host.name in balancer.members(), TIMEOUT, balancer.status)
        assert {visit(balancer)[0] for _ in range(40)} == {each.name for each in (sticky, *others)}
        assert [visit(balancer, cookies[name])[0] for name in returned] == list(returned)


def test_returning_server_keeps_its_drains_and_its_sticky_clients(tmp_path, monkeypatch):
    in_private_network(monkeypatch, return_after_outage, tmp_path)


def replace_hosts(folder):
    with Site(folder) as site:
        balancer = site.add_balancer()
        running = [start_host(site) for _ in range(HOSTS)]
        site.wait_until_idle()
        stopped_at, vacant, longest_stay = {}, [], 0.0
        # HAProxy retries a request at a vanished host only after TCP keepalive has ended its connection.
        with site.load([Traffic("GET", 30, Http(path="/name"))], max_stall=REQUEST_TIMEOUT) as load:
            for number in range(REPLACEMENTS):
                due = time.monotonic() + INTERVAL
                old, outage = running.pop(0), ExitStack()
                if number % 3:
                    old.stop_daemon()
                outage.enter_context(packet_loss(old))
                old.stop()
                stopped_at[old.name] = time.monotonic()
                vacant.append((old.address, outage))
                address = ""
                if number % 2:
                    address, outage = vacant.pop(-1 if number % 4 == 1 else 0)
                    outage.close()
                running.append(start_host(site, address=address))
                while (now := time.monotonic()) < due:
                    for name in configured(balancer) & stopped_at.keys():
                        longest_stay = max(longest_stay, now - stopped_at[name])
                    time.sleep(0.1)
        print(f"{load}; a dead server stayed for at most {longest_stay:.1f} s")  # noqa: T201
        assert not load.failures
        assert not re.findall(r"minority|isolated|held\(silent", balancer.log())
        eventually(lambda: configured(balancer) == {each.name for each in running}, TIMEOUT, balancer.status)


def test_steady_replacement_fails_no_request_and_blames_no_network(tmp_path, monkeypatch):
    in_private_network(monkeypatch, replace_hosts, tmp_path)
