"""A HAProxy container that starts with its volume sends no request to another application's address."""

import json
import time
from http.client import HTTPConnection, HTTPException

import pytest

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import docker
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

APPLICATIONS = ("shop", "blog")
SETTINGS = '[lb.haproxy]\nsticky_cookie = "server"\n[lb.routes]\nshop = "shop"\nblog = "blog"\n'


class TwoApplications:
    """Each application serves its name. Its client keeps the first sticky cookie, which passes a drain."""

    def __init__(self, site, settings):
        self.site, self.settings = site, settings
        self.containers = {name: site.container(name) for name in (*APPLICATIONS, "haproxy")}
        self.balancer = self.containers["haproxy"]
        self.cookies = {}

    def get(self, address, name):
        connection = HTTPConnection(address, 8080, timeout=5)
        try:
            connection.request("GET", "/name", headers={"Host": name, "Cookie": self.cookies.get(name, "")})
            response = connection.getresponse()
            body = response.read().decode().strip()
        except (OSError, HTTPException):
            return None
        finally:
            connection.close()
        if response.status == 200:
            self.cookies.setdefault(name, response.getheader("Set-Cookie", "").partition(";")[0])
            assert body == name, "the other application has responded"
        return response.status

    def wait_for(self, status, times=1):
        """Request both sites without a pause, until both have returned `status` so many times."""
        address, deadline = self.balancer.address, time.monotonic() + 90
        while times:
            assert time.monotonic() < deadline, f"no status {status}"
            times -= {self.get(address, name) for name in APPLICATIONS} == {status}
            time.sleep(0.01)

    def restart_with_exchanged_addresses(self):
        before = {name: self.containers[name].address for name in APPLICATIONS}
        order = sorted(self.containers, key=lambda name: self.containers[name].address)
        for name in ("haproxy", *APPLICATIONS):
            self.containers[name].kill()
        for name in order:
            docker("start", self.containers[{"shop": "blog", "blog": "shop"}.get(name, name)].id)
        assert self.containers["shop"].address == before["blog"]


@pytest.fixture(scope="module")
def two(new_site, images, tmp_path_factory):
    folder = tmp_path_factory.mktemp("two")
    (folder / "lb").mkdir()
    (folder / "lb/lb.toml").write_text(SETTINGS)
    services = {
        name: {
            "image": build_agent(images),
            "entrypoint": f"gossip run -- sh -c 'cd /tmp; echo {name} >name; exec python3 -m http.server'",
            "environment": {"GOSSIP_SERVICES": f"{name}=8000"},
        }
        for name in APPLICATIONS
    }
    services["haproxy"] = {
        "image": f"{images.prefix}-haproxy",
        "depends_on": APPLICATIONS,
        "volumes": ["./lb:/etc/gossip:ro", "haproxy:/run/haproxy"],
        "networks": {"default": {"aliases": ["gossip"]}},
    }
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"haproxy": {}}}))
    with new_site(str(folder / "compose.yaml")) as site:
        site.up()
        yield TwoApplications(site, folder / "lb/lb.toml")


@pytest.fixture(autouse=True)
def _stored_servers(two):
    two.wait_for(200)
    lines = [f"{two.containers[name].id} {two.containers[name].address}:" for name in APPLICATIONS]
    for file in ("haproxy.cfg", ".lb.good"):
        eventually(lambda f=file: all(x in two.balancer.execute("cat", f"/run/haproxy/{f}") for x in lines))


def test_applications_that_exchange_their_addresses_get_only_their_own_requests(two):
    two.restart_with_exchanged_addresses()
    two.wait_for(200, times=50)


def test_freeze_stays_and_keeps_no_wrong_address_in_rotation(two):
    two.balancer.execute("gossip-lb", "freeze")
    docker("restart", two.balancer.id)
    two.wait_for(200)
    two.restart_with_exchanged_addresses()
    two.wait_for(503, times=200)
    two.balancer.execute("gossip-lb", "unfreeze")
    two.wait_for(200, times=50)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("nonsense", "haproxy keeps its last servers"),
        (f'label = "x"\n{SETTINGS}', "using the previous servers"),
    ],
    ids=["invalid-settings", "no-member"],
)
def test_previous_servers_are_used_if_they_cannot_be_verified(two, text, message):
    two.settings.write_text(text)
    docker("restart", two.balancer.id)
    two.wait_for(200, times=50)
    eventually(lambda: message in two.balancer.logs)
