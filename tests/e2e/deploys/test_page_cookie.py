"""With `page_cookie`, deploys and drains on hosts keep pages whole, and end in spite of any cookie."""

import math
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.containers.visitors import Visitor, Visitors
from tests.support.load import HTTP_PORT
from tests.support.site import TIMEOUT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.haproxy, pytest.mark.timeout(400)]

SETTINGS = '[lb]\nwait_for_server = "30s"\n[lb.backend.web]\npage_cookie = "page"\n'


def start(site, hosts):
    balancer = site.add_balancer(SETTINGS)
    site.add_hosts(hosts, env={"HAS_SCRIPT": "1"})
    site.wait_until_idle()
    return balancer.address, HTTP_PORT


@pytest.mark.parametrize("hosts", [pytest.param(1, marks=pytest.mark.soak), 3])
def test_deploy_and_its_rollback_break_no_page(site, hosts, show):
    with Visitors(start(site, hosts)) as visitors:
        for release in ("second", "first"):
            deploys = [host.deploy(release, "--check", "/healthz") for host in site.hosts]
            assert [each.wait(2 * TIMEOUT) for each in deploys] == [0] * hosts
            visitors.wait_for_pages(1)
    show(visitors)
    links = {link for visit in visitors.visits for link in visit.page.links}
    assert links == {"/static/first.js", "/static/second.js"}
    assert not visitors.broken_pages, visitors
    assert not visitors.failures


def test_cookie_that_never_expires_keeps_no_drain_open(site):
    client = Visitor(start(site, 2))
    client.cookies.store(["page=web-1"], math.inf)
    (balancer,), (host, _) = site.balancers, site.hosts

    def server():
        response = client.request("/static/first.js")
        assert response.status == 200
        return response.headers["X-Server"]

    def under_load(command, *words):
        eventually(lambda: server() == server() == "web-1")
        with ThreadPoolExecutor() as pool:
            running = pool.submit(command, *words)
            eventually(lambda: server() == "web-2" and running.done())
        assert running.result().returncode == 0, running.result()
        return running.result().stdout

    assert "files of its last pages" in under_load(balancer.command, "drain", "web-1")
    undrained = balancer.command("undrain", "web-1")
    assert undrained.returncode == 0, undrained
    under_load(host.gossip, "drain")
    assert host.gossip("undrain").returncode == 0
    under_load(host.gossip, "leave")
    assert "drained by the load balancers" in host.log()
