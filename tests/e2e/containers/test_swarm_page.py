"""Follows docs/howto/swarm.md on three Docker hosts. test_swarm.py has the page's slow steps."""

from pathlib import Path

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.engine import Images
from tests.e2e.containers.rig import NEEDS_RIG
from tests.e2e.containers.swarm import COMPOSE_PAGE, PAGE, SwarmSite, prepared_site, wait_until
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA

pytestmark = [
    pytest.mark.docker,
    NEEDS_RIG,
    pytest.mark.needs("curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(1200),
]


def test_stack_starts_drains_a_host_and_serves_https(images: Images, compose_v2: str, tmp_path: Path) -> None:
    with prepared_site(images, tmp_path, compose_v2) as site:
        site.start()

        with site.load() as load:
            site.type(*blocks(PAGE, "Scale"))
            wait_until(lambda: not site.rig.hosts[2].docker("ps", "-q"), "the third host is empty")
        assert not load.failures, load

        with authority_on(site.rig, tmp_path / "pebble") as authority:
            order_certificates(site, authority)


def order_certificates(site: SwarmSite, authority: Authority) -> None:
    """Follow the page about HTTPS. All validations reach the first load balancer."""
    (setting,) = blocks(COMPOSE_PAGE, "Serve HTTPS")
    setting += f'acme_directory = "{authority.url}"\nacme_ca_file = "/etc/gossip/ca.pem"\n'
    settings = site.home / "site/lb/lb.toml"
    settings.write_text(settings.read_text().replace("[lb]\n", f"[lb]\n{setting}"))
    site.append("site/lb/ca.pem", ROOT_CA.pem.decode())
    site.type(*blocks(PAGE, "Serve HTTPS, or change settings"))
    request = f"curl -fsL --cacert {authority.root} -w '%{{url_effective}}' http://{SHOP}/ --connect-to"
    wait_until(
        lambda: all(
            f"https://{SHOP}/" in site.type(f"{request} ::{host.address}:") for host in site.balancers
        ),
        "both load balancers redirect to HTTPS",
    )
    assert authority.issued == len(site.balancers)
