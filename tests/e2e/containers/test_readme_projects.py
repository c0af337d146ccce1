"""The README's Dockerfile and Compose file, with an application that exits at once on SIGTERM.

The network is internal, so requests go to the load balancer's container instead of a published port.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ComposeSite, Images, internal_network
from tests.e2e.containers.readme_site import Reader, write_plain_shop
from tests.e2e.containers.site import is_served_by, names
from tests.support.load import REQUEST_TIMEOUT, Http, Load, Traffic
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

RATE = 5
"""GETs per second, and also POSTs per second. A POST takes 0.3 s."""


@pytest.fixture
def network(new_site) -> Iterator[str]:
    with internal_network(new_site().name) as name:
        yield name


@contextmanager
def readme_project(
    name: str, folder: Path, images: Images, compose_v2: str, network: str, replicas: int, *, has_label=True
):
    """Start the README's site as the project `name`, whose default network is `network`."""
    write_plain_shop(folder)
    if not has_label:
        file = folder / "compose.yaml"
        file.write_text(re.sub("GOSSIP_LABEL:.*", "UNUSED: x", file.read_text()))  # a mapping needs a key
    with ComposeSite(f"{network}-{name}", images, [str(folder / "compose.yaml")]) as site:
        site.use_plugin(compose_v2)
        networks = f"{{default: {{name: {network}, external: true}}}}"
        Reader(site, images, folder).start(replicas, networks, build_images=True)
        wait_until_all_serve(site)
        yield site


def wait_until_all_serve(site: ComposeSite) -> None:
    eventually(lambda: is_served_by(site, names(site)), 120, "exactly the project's web containers serve")


@pytest.mark.parametrize("has_label", [True, False], ids=["labelled", "unlabelled"])
def test_two_projects_on_one_network_stay_apart(images, compose_v2, network, tmp_path, has_label):
    start = partial(readme_project, has_label=has_label)
    with (
        start("shop", tmp_path / "shop", images, compose_v2, network, 1) as shop,
        start("shop-blog", tmp_path / "blog", images, compose_v2, network, 1) as blog,
    ):
        eventually(lambda: "label" in shop.container("haproxy").logs, what="the shop has noticed the blog")
        for site in (shop, blog):
            balancer = site.container("haproxy")
            assert balancer.members().keys() == {balancer.id, *names(site)}
            wait_until_all_serve(site)


def restart(site: ComposeSite, _folder: Path) -> None:
    site.compose("restart", "web")


def rebuild(site: ComposeSite, folder: Path) -> None:
    before = names(site)
    with (folder / "app.py").open("a") as file:
        file.write("# the next release\n")
    site.compose("up", "-d", "--build", "web", timeout=500)
    assert names(site).isdisjoint(before)


@pytest.mark.parametrize(
    ("replicas", "changes"),
    [
        pytest.param(1, [restart, rebuild], id="one-once"),
        pytest.param(1, [restart, rebuild] * 5, id="one-five-times", marks=pytest.mark.soak),
        pytest.param(3, [restart, rebuild] * 5, id="three-five-times", marks=pytest.mark.soak),
    ],
)
def test_restart_and_rebuild_fail_no_request(images, compose_v2, network, tmp_path, show, replicas, changes):
    traffic = [Traffic(method, RATE, Http(method)) for method in ("GET", "POST")]
    with readme_project("shop", tmp_path / "shop", images, compose_v2, network, replicas) as site:
        # While all containers restart, requests wait.
        with Load([site.container("haproxy").address], traffic, REQUEST_TIMEOUT, max_stall=30) as load:
            for change in changes:
                load.wait_for(2 * RATE)
                change(site, tmp_path / "shop")
                wait_until_all_serve(site)
            load.wait_for(2 * RATE)
        show(f"{load}, the slowest in {load.slowest:.1f} s")
        assert not load.failures, load.failures
