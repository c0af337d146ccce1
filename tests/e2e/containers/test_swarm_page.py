"""Follows docs/howto/swarm.md on three Docker hosts. test_swarm.py has the page's slow steps."""

from itertools import cycle, product
from pathlib import Path

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.engine import Images
from tests.e2e.containers.readme_site import add_https, apply_diff
from tests.e2e.containers.rig import NEEDS_RIG
from tests.e2e.containers.swarm import PAGE, SwarmSite, prepared_site, wait_until
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import SHOP, blocks

pytestmark = [
    pytest.mark.docker,
    NEEDS_RIG,
    pytest.mark.needs("curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(1200),
]

BALANCERS = "10.0.0.1 10.0.0.2"
"""The hosts on which the page runs load balancers."""


def test_stack_starts_drains_a_host_and_serves_https(images: Images, compose_v2: str, tmp_path: Path) -> None:
    with prepared_site(images, tmp_path, compose_v2) as site:
        site.move_from_compose()

        with site.load() as load:
            site.type(blocks(PAGE, "Scale")[0])
            wait_until(lambda: not site.rig.hosts[2].docker("ps", "-q"), "the third host is empty")
        assert not load.failures, load

        with authority_on(site.rig, tmp_path / "pebble") as authority:
            order_certificates(site, authority, [SHOP])


@pytest.mark.soak
def test_three_balancers_order_five_names(images: Images, compose_v2: str, tmp_path: Path) -> None:
    names = [SHOP, *(f"site-{number}.example.com" for number in range(4))]
    with prepared_site(images, tmp_path, compose_v2) as site:
        site.start()
        (create,) = blocks(PAGE, "Create the swarm")
        add_balancers = create[create.index(f"for host in {BALANCERS}") : create.index("docker secret")]
        site.type(add_balancers.replace(BALANCERS, site.rig.hosts[2].address))
        site.balancers = site.rig.hosts
        site.wait_for_rotation()

        routes = "".join(f'+"{name}" = "web"\n' for name in names[1:])
        apply_diff(site.home / "shop/lb/lb.toml", f" [lb.routes]\n{routes}")
        with authority_on(site.rig, tmp_path / "pebble") as authority:
            for name, host in zip(names, cycle(site.balancers)):
                authority.resolve(name, host.address)
            order_certificates(site, authority, names)


def order_certificates(site: SwarmSite, authority: Authority, names: list[str]) -> None:
    """Follow the page about HTTPS, and wait until every load balancer serves every name."""
    add_https(site.home / "shop", authority.url)
    (reload,) = blocks(PAGE, "Serve HTTPS, or change settings")
    site.type(reload.replace(BALANCERS, " ".join(host.address for host in site.balancers)))

    curl = f"curl -fsL --cacert {authority.root} -w '%{{url_effective}}'"
    for name, host in product(names, site.balancers):
        request = f"{curl} --connect-to ::{host.address}: http://{name}/"
        wait_until(lambda request=request: "https://" in site.type(request), request)
    assert authority.issued == len(names) * len(site.balancers)
