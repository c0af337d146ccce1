"""The manual's own commands set up a site with Django, uvicorn, certbot and Pebble on bare systemd hosts."""

import logging
import os
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_reference_host
from tests.e2e.containers.hosts import Host, hosts
from tests.e2e.containers.package_harness import INSTALL_TIMEOUT
from tests.e2e.containers.reference_clients import RATE, WebSocket, load
from tests.e2e.containers.reference_site import (
    API,
    BLOG,
    HTTPS,
    LIVE,
    SHOP,
    TUTORIAL,
    ReferenceSite,
    append,
    blocks,
    type_on,
)
from tests.support.certificates import issue
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]
log = logging.getLogger(__name__)

FORGED = {"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "https"}
MAX_RENEWAL_SECONDS = 10
MAX_SETTINGS_LINES = 12
IDLE_SECONDS = 300


@pytest.fixture
def site(packages: Path) -> Iterator[ReferenceSite]:
    """The tutorial's hosts, with nothing of gossip installed."""
    with hosts(f"{PREFIX}-{os.getpid()}-reference", build_reference_host()) as made:
        yield ReferenceSite(made, packages)
        for host in made.all:
            log.debug("%s", host.sh("journalctl -n 60 -u 'gossip-*' -u shop -u api -u 'pebble*'"))
            assert not host.sh("find /etc/systemd/system -path '/etc/systemd/system/gossip*'")


@contextmanager
def no_failed_requests(site: ReferenceSite, step: str) -> Iterator[None]:
    """Send requests to the shop during the block and for a second before and after it, and check them."""
    start = time.monotonic()
    with load(site.browser(site.balancer), SHOP) as results:
        eventually(lambda: len(results) >= RATE, what="requests are sent")
        yield
        sent = len(results)
        eventually(lambda: len(results) >= sent + RATE, what="requests are sent")
    log.info("%s: %s in %.1f s", step, dict(Counter(results)), time.monotonic() - start)
    assert set(results) == {"200"}, Counter(results)


def wait_for_certificate(site: ReferenceSite, balancer: Host) -> None:
    """Wait until certbot's newest certificate is served, and check how long after its writing that was."""
    written = float(balancer.sh(f"stat -L -c %.3Y {LIVE}/cert.pem"))
    eventually(site.serves_newest_certificate(balancer), what="the certificate is served", interval=0.1)
    delay = time.time() - written
    log.info("%s serves the certificate %.1f s after certbot wrote it", balancer.name, delay)
    assert delay < MAX_RENEWAL_SECONDS


def check_client_address(site: ReferenceSite, balancer: Host) -> None:
    """Check that Django sees the real address and scheme, whatever the client claims."""
    browser = site.browser(balancer)
    for headers in ({}, FORGED, {"X-Forwarded-Proto": "http"}):
        assert browser.get(SHOP, headers=headers)[1].endswith(f"for {browser.own_address()} over https")
    assert browser.get(SHOP, tls=False, headers=FORGED)[0] == 308


def deploy(site: ReferenceSite) -> None:
    """Run the tutorial's deploy under load."""
    with no_failed_requests(site, "deploy"):
        (commands,) = blocks(TUTORIAL, "Deploy a new version")
        log.info("%s", site.balancer.sh(f"exec 2>&1; {commands}", INSTALL_TIMEOUT))


def test_tutorial_and_https_page_give_a_working_site(site: ReferenceSite) -> None:
    site.start_shop()
    status, request, output = blocks(TUTORIAL, "Send a request")
    site.balancer.sh(status)
    assert sorted(site.balancer.sh(request).splitlines()) == output.splitlines()

    site.start_api()
    site.configure_https()
    deploy(site)
    site.order_certificate()
    eventually(site.serves_newest_certificate(site.balancer), what="the certificate is served")
    browser = site.browser(site.balancer)
    assert browser.get(SHOP)[1].startswith("version 2")
    check_client_address(site, site.balancer)
    assert browser.get(API, headers=FORGED) == (200, f"api for {browser.own_address()} over https")
    with closing(WebSocket(browser, API)) as websocket:
        assert websocket.echo("hello") == "hello"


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
    site.start_shop()
    log.info("the tutorial's site serves after %.0f s", time.monotonic() - start)
    site.start_api()
    site.configure_https()
    deploy(site)
    with no_failed_requests(site, "first certificate"):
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
            type_on([first], *blocks(HTTPS, "Test a renewal"))
            wait_for_certificate(site, first)
        renewed = time.monotonic()
        assert reloaded.echo("after the reload") == "after the reload"
        damage_certificate(site, "half-written file", "fullchain.pem", "head -c 700 /root/intact")
        damage_certificate(site, "wrong key", "privkey.pem", f"echo '{issue(SHOP).key.decode()}'")
        with no_failed_requests(site, "new route"):
            add_route(site)
        site.add_dns_records(first)
        with no_failed_requests(site, "dry run, restart and renewal"):
            check_dry_run(site)
            type_on([first], *blocks(HTTPS, "Test a renewal"))
            wait_for_certificate(site, first)

        assert not reloaded.stays_idle(renewed + IDLE_SECONDS + 10 - time.monotonic())
        log.info("the reload closed a WebSocket %.0f s after the renewal", time.monotonic() - renewed)
        assert idle.stays_idle(opened + IDLE_SECONDS + 10 - time.monotonic())
        assert idle.echo("still open") == "still open"
        log.info("a WebSocket is open after %.0f idle seconds", time.monotonic() - opened)
