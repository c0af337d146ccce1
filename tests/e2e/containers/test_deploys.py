"""Deploys to two hosts with two services each, under requests that take up to 4 s. No request may fail.

These tests never sleep between steps, because each command returns only when every load balancer has reacted.
"""

import logging
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import build_host
from tests.e2e.containers.engine import ROOT, ComposeSite, Images, docker
from tests.e2e.containers.hosts import Host, Hosts, hosts, play
from tests.e2e.containers.load import requests_within
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1800)]

log = logging.getLogger(__name__)

ROUNDS = 10
RATE = 50.0
OTHERS = ("POST", "/", "50", "GET", "/?delay=4", "0.5", "POST", "/?delay=2", "1", "GET", "/blog", "10")
GOSSIP = "/opt/gossip/bin/gossip"
PORTS = {"shop": 8001, "blog": 8002}
CONFIG = """
frontend www
    bind :80
    option idle-close-on-response
    use_backend blog if { path_beg /blog }
    default_backend shop
backend shop
    balance roundrobin
backend blog
    balance roundrobin
"""
UNIT = """
[Service]
Environment=PORT={port}
ExecStart=/usr/bin/python3 /srv/app.py
KillSignal=SIGKILL
"""
DROP_IN = """
[Service]
ExecStop=-+/opt/gossip/bin/gossip drain --service {name}
ExecStartPost=-+/opt/gossip/bin/gossip undrain --service {name}
TimeoutSec=240
"""


@pytest.fixture(scope="module")
def datacentre(images: Images, new_site: Callable[..., ComposeSite]) -> Iterator[Hosts]:
    with hosts(new_site().name, build_host(images)) as made:
        yield made


@pytest.fixture(scope="module")
def servers(datacentre: Hosts, images: Images) -> list[Host]:
    """Two hosts with two services each. None of the services shuts down gracefully."""
    made = []
    for name in ("host-1", "host-2"):
        host = datacentre.boot(name)
        docker("cp", str(ROOT / "images/web/app.py"), f"{host.id}:/srv/app.py")
        for service, port in PORTS.items():
            host.write(f"/etc/systemd/system/{service}.service", UNIT.format(port=port))
        host.sh("systemctl daemon-reload; systemctl start shop blog")
        services = " ".join(f"{service}={port}" for service, port in PORTS.items())
        settings = {
            "GOSSIP_SERVICES": services.replace(" ", ","),
            "GOSSIP_RETRY_JOIN": "lb",
            "GOSSIP_RETRY_INTERVAL": "1s",
        }
        host.install("gossip-agent", "agent", settings, images.key.read_text().strip())
        made.append(host)
    return made


@pytest.fixture(scope="module")
def balancer(datacentre: Hosts, servers: list[Host], images: Images) -> Host:
    host = datacentre.boot("lb")
    host.sh(f"printf '%s' '{CONFIG}' >>/etc/haproxy/haproxy.cfg; systemctl enable -q --now haproxy")
    settings = {
        "GOSSIP_LB_BACKENDS": "shop,blog",
        "GOSSIP_RETRY_JOIN": "host-1",
        "GOSSIP_RETRY_INTERVAL": "1s",
    }
    host.install("gossip-lb", "lb", settings, images.key.read_text().strip())
    eventually(lambda: host.sh("cat /etc/haproxy/haproxy.cfg").count("server host-") == 4, what="all serve")
    return host


@pytest.mark.parametrize("way", ["gossip deploy", "systemctl restart"])
def test_ten_deploys_in_a_row_lose_no_request(
    datacentre: Hosts, servers: list[Host], balancer: Host, images: Images, way: str
) -> None:
    if way == "systemctl restart":
        for host in servers:
            for name in PORTS:
                host.write(f"/etc/systemd/system/{name}.service.d/gossip.conf", DROP_IN.format(name=name))
            host.sh("systemctl daemon-reload")
    with requests_within(datacentre.network, ("lb", 80), RATE, images, *OTHERS) as tally:
        began = time.monotonic()
        for _ in range(ROUNDS):
            for host in servers:
                for name in PORTS:
                    command = f"systemctl restart {name}"
                    host.sh(
                        f"{GOSSIP} deploy --service {name} -- {command}" if way != command[:17] else command
                    )
        each = (time.monotonic() - began) / ROUNDS / len(servers) / len(PORTS)
    log.info("%s: %d requests, %d failed, %.1f s a deploy", way, tally.sent, tally.failed, each)
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE


def test_playbook_deploys_one_host_at_a_time_without_failed_requests(
    datacentre: Hosts, servers: list[Host], balancer: Host, images: Images, tmp_path: Path
) -> None:
    for host in servers:
        host.sh(f"ln -sf {GOSSIP} /usr/local/bin/gossip")
    before = [host.pid("shop") for host in servers]
    with requests_within(datacentre.network, ("lb", 80), RATE, images, *OTHERS) as tally:
        play("rolling", {"web": servers}, tmp_path, "-e", "service=shop")
    assert all(host.pid("shop") != pid for host, pid in zip(servers, before, strict=True))
    assert tally.failed == 0, tally.failures


def test_unhealthy_new_version_stops_the_deploy_without_failed_requests(
    datacentre: Hosts, servers: list[Host], balancer: Host, images: Images
) -> None:
    first, second = servers
    before = second.pid("shop")
    first.write("/srv/broken", "raise SystemExit(1)")
    unit = "/etc/systemd/system/shop.service"
    first.sh("rm -rf /etc/systemd/system/*.service.d; systemctl daemon-reload")
    broken = f"sed -i s,app.py,broken, {unit}; systemctl daemon-reload; systemctl restart shop"
    deploy = f'{GOSSIP} deploy --service shop --up-timeout 5s -- sh -c "{broken}"'
    with requests_within(datacentre.network, ("lb", 80), RATE, images, *OTHERS) as tally:
        said = first.sh(f"({deploy}) 2>&1 && echo deployed || echo exit $?")
    assert "nothing accepts connections" in said
    assert said.splitlines()[-1] == "exit 124"
    assert second.pid("shop") == before
    assert tally.failed == 0, tally.failures
