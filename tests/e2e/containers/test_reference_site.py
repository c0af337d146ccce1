"""The manual's commands set up a site with Django, Redis, certbot and keepalived on bare systemd hosts."""

import logging
import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_reference_host
from tests.e2e.containers.engine import docker
from tests.e2e.containers.hosts import Host
from tests.e2e.containers.package_harness import INSTALL_TIMEOUT
from tests.e2e.containers.reference_clients import RATE, WebSocket, ping_redis
from tests.e2e.containers.reference_site import (
    BLOG,
    LIVE,
    ReferenceSite,
    append,
    dual_stack_hosts,
    follow_tutorial,
    type_on,
)
from tests.e2e.https.manual import ACME_CLIENTS, API, HAPROXY, SHOP, TUTORIAL, blocks
from tests.support.certificates import issue
from tests.support.waiting import eventually

pytestmark = [pytest.mark.needs("docker", "ipv6"), pytest.mark.timeout(900)]
log = logging.getLogger(__name__)

FORGED = {"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "https"}
MAX_SETTINGS_LINES = 12
IDLE_SECONDS = 300


@pytest.fixture
def site(packages: Path) -> Iterator[ReferenceSite]:
    """The tutorial's hosts, with nothing of gossip installed."""
    with dual_stack_hosts(f"{PREFIX}-{os.getpid()}-reference", build_reference_host()) as made:
        yield ReferenceSite(made, packages)
        for host in (each for each in made.all if each.inspect()["State"]["Running"]):
            log.debug("%s", host.sh("journalctl -n 60 -u 'gossip-*' -u shop -u api -u 'pebble*'"))
            assert not host.sh("find /etc/systemd/system -path '/etc/systemd/system/gossip*'")


@contextmanager
def no_failed_requests(site: ReferenceSite, step: str, *, tls: bool = True) -> Iterator[None]:
    """Send requests to the shop during the block and for a second before and after it, and check them."""
    with site.browser(site.balancer).load(tls=tls) as load:
        load.wait_for(RATE)
        yield
        load.wait_for(RATE)
    log.info("%s: %s", step, load)
    assert load.problems.keys() <= (set() if tls else {"308"})


def wait_for_certificate(site: ReferenceSite, balancer: Host) -> None:
    """Wait until certbot's newest certificate is served."""
    eventually(site.serves_newest_certificate(balancer), what="the certificate is served")


def check_client_address(site: ReferenceSite, balancer: Host | str) -> None:
    """Check that Django sees the real address and scheme, whatever the client claims."""
    browser = site.browser(balancer)
    for headers in ({}, FORGED, {"X-Forwarded-Proto": "http"}):
        assert browser.get(SHOP, headers=headers)[1].endswith(f"for {browser.own_address()} over https")
    assert browser.get(SHOP, tls=False, headers=FORGED)[0] == 308


def deploy(site: ReferenceSite) -> None:
    """Run the tutorial's deploy under load."""
    with no_failed_requests(site, "deploy", tls=False):
        (commands,) = blocks(TUTORIAL, "Deploy a new version")
        log.info("%s", site.balancer.sh(f"exec 2>&1; {commands}", INSTALL_TIMEOUT))


def holder_of(address: str, balancers: list[Host]) -> Host:
    """Wait until exactly one of `balancers` has `address`, and return that host."""
    holders: list[Host] = []

    def has_one_holder() -> bool:
        holders[:] = [host for host in balancers if f" {address}/" in host.sh("ip -brief address")]
        return len(holders) == 1

    eventually(has_one_holder, what=lambda: "\n".join(host.log("keepalived") for host in balancers))
    return holders[0]


def check_maintenance(site: ReferenceSite, balancers: list[Host], address: str) -> None:
    """Switch the shop's maintenance page on and off. The other services keep working."""
    browser, page = site.browser(address), "<h1>Back soon</h1>"
    table = blocks(HAPROXY, "Show a maintenance page")[0].partition("\n\n")[2]
    type_on(
        balancers,
        append("/etc/gossip/maintenance.html", page),
        append("/etc/gossip/lb.toml", table),
        "systemctl reload gossip-lb",
    )
    for host in (*balancers, address):
        eventually(lambda host=host: site.browser(host).get(SHOP) == (503, page), what="the page is shown")
    assert "maintenance" in balancers[0].attempt("gossip-lb status")[1]
    eventually(lambda: browser.get(API)[0] == 200 and ping_redis(address), what="the other services work")
    type_on(
        balancers, "sed -i '/^maintenance =/s/true/false/' /etc/gossip/lb.toml", "systemctl reload gossip-lb"
    )
    for host in (*balancers, address):
        eventually(lambda host=host: site.browser(host).get(SHOP)[0] == 200, what="the shop is back")


def wait_for_keepalived(balancers: list[Host]) -> None:
    """Wait until the last result of every check is a success."""
    for host in balancers:
        eventually(
            lambda host=host: (
                [*dict(re.findall(r"Script\((\w+)\) (\w+)", host.log("keepalived"))).values()]
                == ["succeeded"] * 2
            ),
            what=f"keepalived finds {host.name} healthy",
        )


def measure_failure(site: ReferenceSite, address: str, fail: Callable[[], object]) -> str:
    """Call `fail` under load, wait until requests succeed again, and describe what the clients saw."""
    with site.browser(address).load(max_in_flight=3 * RATE) as load:
        load.wait_for(RATE)
        fail()
        eventually(
            lambda: not all(each.problem for each in load.wait_for(RATE)),
            what=lambda: f"a request succeeds again: {load}",
        )
    # The load above keeps its rate to measure the outage. On a slow machine, that rate overloads the site.
    with site.browser(address).load() as limited:
        eventually(
            lambda: not any(each.problem for each in limited.wait_for(RATE)),
            what=lambda: f"all requests succeed again: {limited}",
        )
    ends = sorted(each.ended for each in load.exchanges if not each.problem)
    return (
        f"{load}; no response for {max(b - a for a, b in pairwise(ends)):.1f} s; slowest {load.slowest:.1f} s"
    )


def check_failover(site: ReferenceSite, balancers: list[Host], addresses: list[str], show) -> None:
    """Kill the HAProxy of the load balancer that has the addresses, and then that load balancer's host."""
    kill = "systemctl kill -s KILL haproxy"
    for name, command in {
        "restarted by systemd": kill,
        "not restarted": f"{kill}; systemctl stop haproxy",
    }.items():
        wait_for_keepalived(balancers)
        active = holder_of(addresses[0], balancers)
        show(f"HAProxy killed, {name}: {measure_failure(site, addresses[0], partial(active.sh, command))}")
    standby, active = active, holder_of(addresses[0], balancers)
    assert active is not standby
    standby.sh("systemctl start haproxy")
    wait_for_keepalived(balancers)

    def cut_power() -> None:
        active.sh("ip link set eth0 down")  # otherwise the kernel would close the connections
        docker("kill", active.id)

    show(f"host killed: {measure_failure(site, addresses[0], cut_power)}")
    for address in addresses:
        assert site.browser(address).get(SHOP)[0] == 200
        assert ping_redis(address) == b"+PONG\r\n"


def test_manual_gives_a_site_that_survives_a_load_balancer(site: ReferenceSite, show) -> None:
    follow_tutorial(site.balancer, site.webs)
    status, request, output = blocks(TUTORIAL, "Send a request")
    site.balancer.sh(status)
    assert sorted(site.balancer.sh(request).splitlines()) == output.splitlines()

    site.start_api()
    site.configure_https()
    deploy(site)
    site.order_certificate()
    wait_for_certificate(site, site.balancer)
    browser = site.browser(site.balancer)
    assert browser.get(SHOP)[1].startswith("version 2")
    check_client_address(site, site.balancer)
    assert browser.get(API, headers=FORGED) == (200, f"api for {browser.own_address()} over https")
    with closing(WebSocket(browser, API)) as websocket:
        assert websocket.echo("hello") == "hello"

    site.start_redis()
    balancers = [site.balancer, site.add_balancer()]
    wait_for_certificate(site, balancers[1])
    addresses = site.share_address(balancers)
    wait_for_keepalived(balancers)
    active = holder_of(addresses[0], balancers)
    active.sh("systemctl restart gossip-lb")
    assert f" {active.address}:" in active.sh(f"gossip members -name {active.name}")
    for address in addresses:
        eventually(lambda address=address: ping_redis(address) == b"+PONG\r\n", what="Redis responds")
        check_client_address(site, address)
    check_maintenance(site, balancers, addresses[0])
    check_failover(site, balancers, addresses, show)


def damage_certificate(site: ReferenceSite, step: str, name: str, command: str) -> None:
    """Overwrite one of certbot's files with the output of `command`, and check that only the log changes."""
    balancer, path = site.balancer, f"{LIVE}/{name}"
    problems = balancer.log("gossip-lb").count("certificate problem")
    with no_failed_requests(site, step):
        balancer.sh(f"cp {path} /root/intact; {command} >{path}")
        eventually(
            lambda: balancer.log("gossip-lb").count("certificate problem") > problems, what="a warning"
        )
        assert site.serves_newest_certificate(balancer)()
        balancer.sh(f"cat /root/intact >{path}")
        eventually(lambda: "certificate problem" not in balancer.sh("gossip-lb status"), what="no warning")


def add_route(site: ReferenceSite) -> None:
    """Add a route to a new backend, whose servers are the processes of the WebSocket application."""
    browser = site.browser(site.balancer)
    type_on(site.webs, "sed -i 's/ }/, blog = 8002 }/' /etc/gossip/agent.toml; systemctl reload gossip-agent")
    site.balancer.sh(append("/etc/gossip/lb.toml", f'"{BLOG}" = "blog"\n'))
    site.balancer.sh("gossip-lb check; systemctl reload gossip-lb")
    eventually(lambda: browser.get(BLOG, tls=False)[0] == 200, what="the new route is served")
    # This host has no certificate, so a request over HTTP reaches the application.
    assert browser.get(BLOG, tls=False, headers=FORGED)[1] == f"api for {browser.own_address()} over http"


def check_dry_run(site: ReferenceSite) -> None:
    """Check that a dry run fails as the manual says, and that its account does not displace the real one."""
    site.start_pebble("pebble-staging")
    code, output = site.balancer.attempt("certbot renew --dry-run --server https://pebble-staging:14001/dir")
    assert code == 1
    assert "key authorization" in output, output
    site.balancer.sh("find /etc/letsencrypt/accounts -path '*staging*' -exec touch -d yesterday {} +")
    site.balancer.sh("systemctl restart gossip-lb")


@pytest.mark.soak
def test_two_balancers_drop_no_request_and_keep_an_idle_websocket_open(site: ReferenceSite) -> None:
    start, first = time.monotonic(), site.balancer
    follow_tutorial(site.balancer, site.webs)
    log.info("the tutorial's site serves after %.0f s", time.monotonic() - start)
    site.start_api()
    site.configure_https()
    deploy(site)
    with no_failed_requests(site, "first certificate", tls=False):
        site.order_certificate()
        wait_for_certificate(site, first)
    second = site.add_balancer()
    wait_for_certificate(site, second)
    log.info("two load balancers serve HTTPS after %.0f s", time.monotonic() - start)
    for balancer in (first, second):
        check_client_address(site, balancer)
        lines = re.findall(
            r"^[^#\n].*", balancer.sh("cat /etc/gossip/lb.toml /etc/gossip/lb.env"), re.MULTILINE
        )
        log.info("%s has %d lines of settings", balancer.name, len(lines))
        assert len(lines) <= MAX_SETTINGS_LINES

    # Only the first load balancer reloads from here on. The second answers its challenges.
    site.add_dns_records(second)
    with (
        closing(WebSocket(site.browser(first), API)) as reloaded,
        closing(WebSocket(site.browser(second), API)) as idle,
    ):
        opened = time.monotonic()
        with no_failed_requests(site, "renewal"):
            type_on([first], *blocks(ACME_CLIENTS, "Test a renewal"))
            wait_for_certificate(site, first)
        assert reloaded.echo("after the renewal") == "after the renewal"
        damage_certificate(site, "half-written file", "fullchain.pem", "head -c 700 /root/intact")
        damage_certificate(site, "wrong key", "privkey.pem", f"echo '{issue(SHOP).key.decode()}'")
        with no_failed_requests(site, "new route"):
            add_route(site)
        routed = time.monotonic()
        assert reloaded.echo("after the reload") == "after the reload"
        site.add_dns_records(first)
        with no_failed_requests(site, "dry run, restart and renewal"):
            check_dry_run(site)
            type_on([first], *blocks(ACME_CLIENTS, "Test a renewal"))
            wait_for_certificate(site, first)

        assert not reloaded.stays_idle(routed + IDLE_SECONDS + 10 - time.monotonic())
        log.info("the reload closed a WebSocket %.0f s after the new route", time.monotonic() - routed)
        assert idle.stays_idle(opened + IDLE_SECONDS + 10 - time.monotonic())
        assert idle.echo("still open") == "still open"
        log.info("a WebSocket is open after %.0f idle seconds", time.monotonic() - opened)
