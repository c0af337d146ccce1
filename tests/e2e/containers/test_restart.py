"""Measures and logs the outage while a load balancer's container restarts."""

import logging
from collections.abc import Callable, Iterator
from itertools import pairwise
from statistics import median

import pytest

from tests.e2e.containers.engine import Address, ComposeSite, Container, docker
from tests.e2e.containers.site import is_served_by, names
from tests.support.load import Http, Load, Traffic
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

ROUNDS = 5
SETTLE = 3.0
CONFIG, GOOD = "/run/haproxy/haproxy.cfg", "/run/haproxy/.lb.good"
log = logging.getLogger(__name__)


def load_on(address: Address) -> Load:
    """Return new and pooled requests. The timeout is short, because a missing container refuses nothing."""
    host, port = address
    traffic = [Traffic("new", 50, Http(port=port)), Traffic("pooled", 5, Http(port=port, keep_alive=True))]
    return Load([host], traffic, timeout=2)


def restart(balancer: Container, address: Address) -> float:
    """Restart `balancer` under load, and return the longest time between two responses in seconds."""
    with load_on(address) as load:
        load.wait_for(50)
        docker("restart", balancer.id)
        eventually(lambda: not load.wait_for(1)[0].problem, what="a response")
    times = sorted(exchange.ended for exchange in load.exchanges if not exchange.problem)
    outage = max(later - earlier for earlier, later in pairwise(times))
    log.info("%s: %.2f s, %s", balancer, outage, load)
    return outage


@pytest.fixture
def site(new_site: Callable[..., ComposeSite]) -> Iterator[ComposeSite]:
    """A site with gossip-lb and, for comparison, an HAProxy that uses Docker's DNS."""
    with new_site("compose.yaml", "tests/e2e/containers/dns.yaml") as made:
        made.up(web=2)
        eventually(lambda: is_served_by(made, names(made)), what="both web containers serve")
        yield made


def test_restarted_balancer_serves_again_within_three_seconds_or_as_soon_as_haproxy_with_dns(
    site: ComposeSite,
) -> None:
    gaps: dict[str, list[float]] = {"haproxy": [], "haproxy-dns": []}
    for _ in range(ROUNDS):
        for service, measured in gaps.items():
            address = site.address(service)
            eventually(lambda at=address: is_served_by(site, names(site), at), what=f"{service} serves")
            measured.append(restart(site.container(service), address))
    medians = {service: round(median(measured), 2) for service, measured in gaps.items()}
    log.info("medians of %d restarts: %s", ROUNDS, medians)
    # On a busy machine, Docker itself takes longer than that.
    assert medians["haproxy"] <= max(3, 1.3 * medians["haproxy-dns"])


def test_balancer_with_a_broken_file_starts_with_the_last_good_one(site: ComposeSite) -> None:
    balancer = site.container("haproxy")
    eventually(lambda: balancer.execute("cmp", CONFIG, GOOD) == "", what="the last good file is there")
    balancer.execute("sh", "-c", f"echo nonsense >>{CONFIG}")
    balancer.kill()
    docker("start", balancer.id)
    eventually(lambda: is_served_by(site, names(site)), what="the site is back")
    eventually(
        lambda: balancer.execute("sh", "-c", f"ls {CONFIG}.edited-*"), what="gossip-lb has seen the edit"
    )
    eventually(lambda: balancer.execute("cmp", CONFIG, GOOD) == "", what="the file is repaired")
    assert "nonsense" in balancer.execute("sh", "-c", f"cat {CONFIG}.edited-*")


def test_balancer_whose_file_names_a_server_that_is_gone_fails_no_request(site: ComposeSite) -> None:
    balancer, (gone, *_) = site.container("haproxy"), site.containers("web")
    balancer.stop()
    gone.kill()
    docker("start", balancer.id)
    eventually(lambda: is_served_by(site, names(site)), what="the site is back")
    with load_on(site.address()) as load:  # the address may have changed
        load.wait_for(150)
    assert load.problems == {}
