"""Imitations of the official images serve behind HAProxy, with the agent added as the manual says."""

import json
import logging
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.containers.build import RUN, build_agent, build_application, build_with_agent
from tests.e2e.containers.engine import ROOT, ComposeSite, Images
from tests.e2e.containers.own_images import (
    COMPOSE_FILE,
    GOSSIP,
    gets_and_posts,
    kill_agent,
    one_slow_post,
    scale,
    wait_until_served_by,
)
from tests.e2e.containers.supervision_harness import requests_at_servers
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

MANUAL = ROOT / "docs/howto/containers-own-image.md"
VARIABLES = {
    "scratch": {"GOSSIP_SERVICES": "web=8000"},
    "busybox": {"GOSSIP_SERVICES": "web=8000"},
    "node": {"GOSSIP_SERVICES": "web=8000"},
    "python": {"GOSSIP_SERVICES": "web=8000"},
    "nginx": {"GOSSIP_SERVICES": "web=80"},
    "apache": {"GOSSIP_SERVICES": "web=80", "GOSSIP_STOP_SIGNAL": "WINCH"},
}
SLOW_TO_TEST = [pytest.param(name, marks=pytest.mark.soak) for name in VARIABLES if name != "scratch"]
NewSite = Callable[..., ComposeSite]

log = logging.getLogger(__name__)


@pytest.fixture
def site_of(images: Images, new_site: NewSite) -> NewSite:
    """Return a site for an application, with the agent in its image."""

    def make(name: str) -> ComposeSite:
        site = new_site(COMPOSE_FILE)
        site.environment |= VARIABLES[name] | {"APP_IMAGE": build_with_agent(images, name)}
        return site

    return make


def assert_scaling_fails_no_request(site: ComposeSite) -> None:
    first = scale(site, 2)
    with gets_and_posts(site) as load:
        wait_until_served_by(load, first)
        wait_until_served_by(load, scale(site, 5))
        wait_until_served_by(load, scale(site, 2))
    log.info("%s", load)
    assert not load.failures, str(load)
    assert sorted(site.container("haproxy").members().values()) == ["alive"] * 3 + ["left"] * 3


@pytest.mark.parametrize("name", ["scratch", *SLOW_TO_TEST])
def test_image_with_two_more_lines_scales_without_a_failed_request(site_of: NewSite, name: str) -> None:
    assert f"ENTRYPOINT {json.dumps(RUN)}" in MANUAL.read_text()
    with site_of(name) as site:
        assert_scaling_fails_no_request(site)
        logs = site.containers("app")[0].logs
        assert logs.count("the entrypoint script has run") == (name in ("node", "nginx"))
        assert "the agent exited" not in logs


@pytest.mark.soak
def test_unchanged_image_scales_with_the_volume_and_moves_to_a_new_volume(
    images: Images, new_site: NewSite, tmp_path: Path
) -> None:
    (block,) = re.findall(r"^```yaml\n(.*?)^```", MANUAL.read_text(), re.DOTALL | re.MULTILINE)
    file = tmp_path / "volume.yaml"
    file.write_text(block.replace("gossip-agent", build_agent(images)))
    with new_site(COMPOSE_FILE, str(file)) as site:
        site.environment |= VARIABLES["nginx"] | {"APP_IMAGE": build_application(images, "nginx")}
        assert_scaling_fails_no_request(site)

        file.write_text(re.sub(r"gossip-\d[\d.]+", "gossip-next", file.read_text()))
        with gets_and_posts(site) as load:
            site.compose("up", "gossip-files")
            site.update("app")
            wait_until_served_by(load, site.containers("app"))
        assert not load.failures, str(load)
        for container in site.containers("app"):
            assert f"{site.name}_gossip-next" in [
                mount.get("Name") for mount in container.inspect()["Mounts"]
            ]


@pytest.mark.soak
def test_ten_kills_of_the_only_agent_fail_no_request(site_of: NewSite) -> None:
    with site_of("scratch") as site:
        (container,) = scale(site, 1)
        with gets_and_posts(site) as load:
            for _ in range(10):
                kill_agent(container)
                load.wait_for(20)
            wait_until_served_by(load, scale(site, 2))
            container.stop()
            load.wait_for(40)
        log.info("%s", load)
        assert not load.failures, str(load)
        assert site.container("haproxy").members()[container.id] == "left"


@pytest.mark.soak
@pytest.mark.parametrize("name", VARIABLES)
def test_post_of_20_s_survives_a_stop_with_a_signal_handler_or_a_long_drain(
    site_of: NewSite, name: str
) -> None:
    has_handler = name != "node"
    with site_of(name) as site:
        if not has_handler:
            site.environment["GOSSIP_LEAVE_TIMEOUT"] = "50s"
        container, other = scale(site, 2)
        balancer = site.container("haproxy")
        other.execute(GOSSIP, "drain")
        with one_slow_post(balancer.address, 8080) as load:
            eventually(lambda: requests_at_servers(balancer) == 1, what="the request has begun")
            other.execute(GOSSIP, "undrain")
            container.stop(grace=60)
        assert [(post.server, post.problem) for post in load.exchanges] == [(container.id, "")]
        assert container.exit_code == (0 if has_handler else 143)
