"""With deploy/keepalived, the floating address is on a load balancer that can serve."""

import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.e2e.https.manual import SHOP, TWO_BALANCERS, blocks
from tests.support.certificates import issue
from tests.support.paths import ROOT
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns", "ipv6", "haproxy", "curl", "keepalived", "iptables"),
    pytest.mark.timeout(400),
]

ADDRESS, ADDRESS6 = "10.99.0.100", "2001:db8::100"
SETTINGS = """
[lb.https]
certificates = "{directory}/certificates"
[lb.haproxy]
global_lines = ["maxconn 20"]
timeout_http_request = "5m"
timeout_client = "5m"
[lb.routes]
"*" = "shop"
"""
ENOUGH_CHECKS = 16
"""keepalived sends two requests a second, and would move the address within five seconds."""


@pytest.fixture
def sockets():
    """Provide a directory that keepalived's user can read, like /run/haproxy."""
    with TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        yield directory


def start_balancer(host, seed, sockets: str):
    (host.directory / "certificates").mkdir()
    (host.directory / "certificates/shop.pem").write_bytes(issue(SHOP).combined)
    (host.directory / "lb.toml").write_text(SETTINGS.format(directory=host.directory))
    return host.start_balancer(
        f"--retry-join {seed.address} --retry-interval 1s --admin-socket {sockets}/{host.name}"
    )


def start_keepalived(host, peer, sockets: str) -> None:
    _, values, _ = blocks(TWO_BALANCERS, "Share a floating address")
    values = values.replace("192.0.2.100", ADDRESS).replace("192.0.2.12", peer.address)
    (host.directory / "site.conf").write_text(values)
    config = (ROOT / "deploy/keepalived/keepalived.conf").read_text()
    (host.directory / "keepalived.conf").write_text(
        config.replace("admin.sock", host.name).replace("/run/haproxy", sockets)
    )
    files = f"-f {host.directory}/keepalived.conf -p {host.directory}/k.pid -r {host.directory}/vrrp.pid"
    host.start("keepalived", f"keepalived --vrrp --dont-fork --log-console --no-syslog {files}")


def has_address(host) -> bool:
    addresses = host.sh("ip -brief address")
    return f"{ADDRESS}/" in addresses and f"{ADDRESS6}/" in addresses


def status(client, address: str = ADDRESS) -> str:
    return client.sh(f"curl -sSk -m 5 -o /dev/null -w '%{{http_code}}' https://{address}/")


def start_pair(balancers, web, sockets: str) -> dict:
    """Start both load balancers with keepalived, and return the process of each gossip-lb."""
    daemons = {host: start_balancer(host, web, sockets) for host in balancers}
    for host, peer in (balancers, balancers[::-1]):
        eventually(lambda host=host: status(web, host.address) == "200", what=f"{host.name} serves")
        start_keepalived(host, peer, sockets)
    return daemons


@pytest.mark.soak
def test_address_stays_in_an_outage_behind_both_load_balancers(new_host, sockets) -> None:
    """keepalived's checks wait like any request, so they time out on both hosts at first."""
    web, balancers = new_host("web-1"), [new_host("lb-1"), new_host("lb-2")]
    (web.directory / "healthz").touch()
    application = web.start("application", f"{sys.executable} -m http.server 8001")
    web.start("agent", f"gossip agent --node web-1 --bind {web.address} --service shop=8001")
    start_pair(balancers, web, sockets)

    def count_moves() -> int:
        return sum(host.log("keepalived").count("Entering MASTER STATE") for host in balancers)

    time.sleep(10)
    before = count_moves()
    for seconds in (60, 3, 10, 20):
        application.kill()
        time.sleep(seconds)
        application = web.start("application", f"{sys.executable} -m http.server 8001")
        time.sleep(10)
        assert (count_moves(), status(web)) == (before, "200"), f"after an outage of {seconds} s"


def test_address_follows_the_load_balancer_that_can_serve(new_host, sockets) -> None:
    web, balancers = new_host("web-1"), [new_host("lb-1"), new_host("lb-2")]
    (web.directory / "healthz").touch()
    application = web.start("application", f"{sys.executable} -m http.server 8001")
    web.start("agent", f"gossip agent --node web-1 --bind {web.address} --service shop=8001")
    daemons = start_pair(balancers, web, sockets)

    def holders() -> list:
        return [host for host in balancers if has_address(host)]

    def wait_for_checks(host) -> None:
        def count() -> int:
            lines = web.log("application").splitlines()
            return sum(line.startswith(f"{host.address} ") and "/healthz" in line for line in lines)

        before = count()
        eventually(lambda: count() >= before + ENOUGH_CHECKS, what=f"the keepalived of {host.name} checks")

    def moves_to(host, expected: str = "200") -> None:
        eventually(
            lambda: holders() == [host] and status(web) == expected, what=f"{host.name} has the address"
        )

    wait_for_checks(balancers[1])
    eventually(lambda: len(holders()) == 1 and status(web) == "200", what="one host has the address")
    first, second = sorted(balancers, key=has_address, reverse=True)

    fill = f"for _ in {{1..25}}; do exec {{client}}<>/dev/tcp/{first.address}/443; done; exec sleep 300"
    clients = web.start("clients", f"bash -c '{fill}'")
    eventually(lambda: "has reached maxconn" in first.log("gossip-lb"))
    wait_for_checks(second)
    wait_for_checks(second)
    assert holders() == [first]
    clients.kill()
    wait_for_checks(first)

    daemons[first].kill()
    wait_for_checks(first)
    assert holders() == [first]

    first.kill("haproxy")
    moves_to(second)

    first.start_balancer(f"--admin-socket {sockets}/{first.name}")
    wait_for_checks(first)
    assert holders() == [second]

    second.sh("iptables -A OUTPUT -p tcp --dport 8001 -j REJECT --reject-with tcp-reset")
    moves_to(first)

    # The site is down for both, and only one HAProxy can still send an error page.
    application.kill()
    first.kill("gossip-lb")
    first.kill("haproxy")
    moves_to(second, "503")
