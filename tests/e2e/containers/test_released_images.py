"""The new images upgrade a released site."""

import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from gossip.version import RELEASE
from lb.demo.load import Tally
from tests.e2e.containers.engine import ComposeSite, Images
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.released_site import build_released
from tests.e2e.containers.released_template import (
    HTTPS_SETTINGS,
    custom_template,
    serves_certificate,
    uses_custom_template,
    write_certificate,
)
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.soak_harness import report
from tests.support.releases import LAST_VERSION
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1200)]

RATE = 50


def versions(site: ComposeSite) -> set[str]:
    containers = (site.container("haproxy"), *site.containers("web"))
    return {each.execute("gossip", "--version").split()[0].partition("+")[0] for each in containers}


@pytest.mark.needs("history")
@pytest.mark.parametrize("order", [("haproxy", "web"), ("web", "haproxy")], ids="-".join)
def test_upgrade_fails_requests_only_while_the_single_balancer_is_replaced(
    images: Images, new_site: Callable[..., ComposeSite], tmp_path: Path, order: tuple[str, str]
) -> None:
    released = build_released(images, tmp_path, *order)
    upgrades = {"haproxy": upgrade_balancer, "web": upgrade_web}
    certificate = write_certificate(tmp_path / "letsencrypt")
    with new_site(str(tmp_path / "compose.yaml"), write_override(tmp_path)) as site:
        site.environment["IMAGE_PREFIX"] = released
        site.up(web=3)
        eventually(lambda: is_served_by(site, names(site)), what="the released site serves")
        assert versions(site) == {LAST_VERSION}
        site.environment["IMAGE_PREFIX"] = images.prefix
        for service in order:
            upgrades[service](site, images)
        assert versions(site) == {RELEASE}
        assert uses_custom_template(site.address())
        address = site.container("haproxy").address
        assert serves_certificate(address, certificate)
        renewed = write_certificate(tmp_path / "letsencrypt")
        eventually(lambda: serves_certificate(address, renewed), what="the renewed certificate is served")


def write_override(folder: Path) -> str:
    """Write a Compose file with the load balancer's template and HTTPS settings, and return its path."""
    settings, override = folder / "settings", folder / "operator.yaml"
    settings.mkdir()
    (settings / "custom.j2").write_text(custom_template())
    (settings / "lb.toml").write_text(HTTPS_SETTINGS)
    volumes = [f"{settings}:/etc/gossip:ro", f"{folder}/letsencrypt:/etc/letsencrypt:ro"]
    balancer = {"volumes": volumes, "environment": {"GOSSIP_LB_TEMPLATE": "/etc/gossip/custom.j2"}}
    override.write_text(json.dumps({"services": {"haproxy": balancer}}))
    return str(override)


def load_on(site: ComposeSite, images: Images) -> AbstractContextManager[Tally]:
    """Send GETs and POSTs to the load balancer's name, because its new container may get another address."""
    return requests_within(site.network, ("haproxy", 8080), RATE, images, "POST", "/?delay=0.1", "20")


def upgrade_web(site: ComposeSite, images: Images) -> None:
    with load_on(site, images) as tally:
        site.update("web")
        eventually(lambda: is_served_by(site, names(site)), what="the new containers serve")
    report("web containers upgraded", tally)
    assert tally.failed == 0, tally.failures


def upgrade_balancer(site: ComposeSite, images: Images) -> None:
    with load_on(site, images) as tally:
        began = time.monotonic()
        site.compose("up", "-d", "--no-build", "--no-deps", "haproxy")
        eventually(lambda: is_served_by(site, names(site)), what="the new load balancer serves")
        seconds = time.monotonic() - began
        site.container("haproxy").execute("gossip", "ready", "--wait", "50s")
    report("load balancer upgraded", tally, replacement=seconds)
    statuses = [failure for failure in tally.failures if failure.startswith("status")]
    assert not statuses, (
        "connections fail while no HAProxy runs, but the new HAProxy knows its servers at once"
    )
