"""Follows docs/howto/swarm.md on three Docker hosts. test_swarm.py has the page's slow steps."""

from pathlib import Path

import pytest

from tests.e2e.containers.engine import Images
from tests.e2e.containers.rig import NEEDS_RIG
from tests.e2e.containers.swarm import COMPOSE_PAGE, PAGE, prepared_site, wait_until
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA, issue

pytestmark = [pytest.mark.docker, NEEDS_RIG, pytest.mark.needs("curl"), pytest.mark.timeout(1200)]


def test_stack_starts_drains_a_host_and_serves_https(images: Images, compose_v2: str, tmp_path: Path) -> None:
    with prepared_site(images, tmp_path, compose_v2) as site:
        site.start()

        with site.load() as load:
            site.type(*blocks(PAGE, "Scale"))
            wait_until(lambda: not site.rig.hosts[2].docker("ps", "-q"), "the third host is empty")
        assert not load.failures, load

        issued = issue(SHOP)
        for name, content in {"fullchain": issued.chain, "privkey": issued.key, "root": ROOT_CA.pem}.items():
            site.append(f"site/{name}.pem", content.decode())
        install, settings = blocks(COMPOSE_PAGE, "Serve HTTPS")
        site.type(install)
        site.append("site/lb/lb.toml", settings)
        site.type(*blocks(PAGE, "Change settings and certificates"))
        request = f"curl -fsL --cacert root.pem -w '%{{url_effective}}' http://{SHOP}/ --connect-to"
        wait_until(
            lambda: all("https://" in site.type(f"{request} ::{host.address}:") for host in site.balancers),
            "both load balancers redirect to HTTPS",
        )
