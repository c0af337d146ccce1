"""Soak test: containers with Serf are replaced one at a time by containers with gossip, and back."""

import logging
import time

import pytest

from tests.e2e.containers.engine import ComposeSite, Images, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1800)]

RATE = 100.0
SERF_IMAGE = "tests/e2e/containers/serf"
log = logging.getLogger(__name__)


def replace_all(site: ComposeSite, image: str) -> None:
    """Replace each web container with one of `image`. The old container stops once the new one serves."""
    site.environment["WEB_IMAGE"] = image
    for old in site.containers("web"):
        count = len(names(site)) + 1
        site.compose("up", "-d", "--no-recreate", "--scale", f"web={count}")
        eventually(
            lambda count=count: len(names(site)) == count and is_served_by(site, names(site)), 90, "all serve"
        )
        old.stop()
        docker("rm", old.id)
    eventually(lambda: is_served_by(site, names(site)), 60, "only new ones serve")


def test_migration_from_serf_to_gossip_and_back_drops_no_requests(images: Images) -> None:
    ours = f"{images.prefix}-web"
    serf = images.build(
        "",
        "--build-arg",
        f"WEB={ours}",
        tag=f"{ours}-serf",
        file=f"{SERF_IMAGE}/Dockerfile",
        context=SERF_IMAGE,
    )
    with ComposeSite(f"{images.prefix}-migration", images, ["tests/e2e/containers/migration.yaml"]) as site:
        site.environment["WEB_IMAGE"] = serf
        site.up(web=3)
        eventually(lambda: is_served_by(site, names(site)), 90, "web containers with Serf serve")
        with requests(site.address(), RATE) as tally:
            time.sleep(1)
            replace_all(site, ours)
            members = site.container("haproxy").members()
            assert [members[name] for name in names(site)] == ["alive"] * 3
            replace_all(site, serf)
            time.sleep(1)
        log.info("migration: sent=%d failed=%d %s", tally.sent, tally.failed, dict(tally.failures))
        assert tally.failed == 0, tally.failures
