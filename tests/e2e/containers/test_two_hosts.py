"""Follows "Run on several hosts" in docs/howto/containers.md: a load balancer, and two hosts with labels."""

import logging
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES, ROOT, EngineError, Images
from tests.e2e.containers.readme_site import SETTINGS
from tests.e2e.containers.rig import NEEDS_RIG, DockerHost, Rig, docker_hosts
from tests.e2e.containers.swarm import APPLICATION, COMPOSE_PAGE
from tests.e2e.https.manual import SHOP, blocks
from tests.support.certificates import ROOT_CA, issue
from tests.support.load import Http, Load, Traffic
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, NEEDS_RIG, pytest.mark.soak, pytest.mark.timeout(1800)]
log = logging.getLogger(__name__)

PAGE = "howto/containers.md"
RATE = 15


class LabelledSite:
    """Three hosts, each with its own directory in `home`."""

    def __init__(self, rig: Rig, home: Path, docker_config: str) -> None:
        self.rig, self.home, self._docker_config = rig, home, docker_config
        self.balancer, *self.servers = rig.hosts

    def type(self, host: DockerHost, commands: str) -> str:
        return self.rig.type(host, commands, self.home / host.name, self._docker_config)

    def update(self, host: DockerHost, fault: str) -> None:
        self.type(host, f"docker build -t shop:2 --build-arg FAULT={fault} {APPLICATION}")
        self.type(host, *blocks(PAGE, "Deploy a new version"))

    def containers(self) -> set[str]:
        return {name for host in self.servers for name in host.docker("ps", "-qf", "name=-web-").split()}

    def all_serve(self) -> bool:
        responses = self.type(self.balancer, "curl -fs 'http://10.0.0.1/?[1-8]'")
        return all(name in responses for name in self.containers())

    def load(self) -> Load:
        return Load(
            [self.balancer.address], [Traffic(each, RATE, Http(each, port=80)) for each in ("GET", "POST")]
        )


@pytest.fixture(scope="module")
def site(images: Images, compose_v2: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabelledSite]:
    start_balancer, start_server = blocks(PAGE, "Run on several hosts")
    with docker_hosts(1, 2, 3) as rig:
        made = LabelledSite(rig, tmp_path_factory.mktemp("home"), compose_v2)
        for host in rig.hosts:
            shutil.copytree(ROOT / "deploy/compose", made.home / host.name)
            made.type(host, f"install -m 640 {images.key} gossip.key")
        made.balancer.load(f"{images.prefix}-haproxy", prefix=images.prefix)
        (made.home / made.balancer.name / "lb").mkdir()
        (made.home / made.balancer.name / "lb/lb.toml").write_text(SETTINGS)
        made.type(made.balancer, start_balancer)
        for host in made.servers:
            host.load(BASES[1], build_agent(images), prefix=images.prefix)
            made.type(host, f"docker build -t shop:1 {APPLICATION}\n{start_server}")
        eventually(made.all_serve, 120, "both hosts serve")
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
