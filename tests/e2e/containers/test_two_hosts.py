"""Follows "Run on several hosts" in docs/howto/containers.md: a load balancer, and two hosts with labels."""

import logging
from collections.abc import Iterator

import pytest

from tests.e2e.containers.engine import EngineError, Images
from tests.e2e.containers.labelled_site import LabelledSite
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.e2e.containers.swarm import COMPOSE_PAGE
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA, issue
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, NEEDS_RIG, pytest.mark.soak, pytest.mark.timeout(1800)]
log = logging.getLogger(__name__)


@pytest.fixture(scope="module")
def site(images: Images, compose_v2: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabelledSite]:
    with docker_hosts(1, 2, 3) as rig:
        made = LabelledSite(rig, tmp_path_factory.mktemp("home"), compose_v2)
        made.start(images)
        yield made


def test_good_release_loses_no_request(site: LabelledSite) -> None:
    old = site.containers()
    with site.rig.on_switch(), site.load() as load:
        for host in site.servers:
            site.update(host, "none")
    log.info("good release: %s", load)
    assert not load.failures
    assert old.isdisjoint(site.containers())
    assert site.all_serve()


def test_release_that_answers_500_is_rejected(site: LabelledSite) -> None:
    old = site.containers()
    with site.rig.on_switch(), site.load() as load, pytest.raises(EngineError, match="removing the new"):
        site.update(site.servers[0], "failing-posts")
    log.info("release that answers 500: %s", load)
    assert set(load.problems) == {"500"}
    assert site.containers() == old


def test_balancer_serves_https_on_port_443_as_user_1000(site: LabelledSite) -> None:
    host, issued = site.balancer, issue(SHOP)
    for name, content in {"fullchain": issued.chain, "privkey": issued.key, "root": ROOT_CA.pem}.items():
        (site.home / host.name / f"{name}.pem").write_bytes(content)
    install, settings = blocks("howto/acme-clients.md", "Copy certificates into a container")
    site.type(host, install)
    (site.home / host.name / "lb/lb.toml").write_text(settings.replace(":8443", ":443"))
    site.type(host, *blocks(COMPOSE_PAGE, "Reload the settings"))
    request = f"curl -fs --cacert root.pem --connect-to ::{host.address}: https://{SHOP}/"
    eventually(lambda: "host" in site.type(host, request), what="HTTPS is served")
    assert "Uid:\t1000\t1000" in site.type(host, "docker compose exec haproxy cat /proc/1/status")
