"""Other ways to put the agent beside a server: a sidecar, two balancers, images of one's own."""

import os
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ROOT, Images, Site, docker, wait_until
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.support.urls import urlopen

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

SIDECAR = "compose.sidecar.yaml"
LABELS = "compose.labels.yaml"
MANUAL = ROOT / "docs" / "howto" / "containers.md"
TWO = ("compose.yaml", "compose.two-haproxy.yaml")


@pytest.fixture(scope="session")
def agent_image(images: Images) -> str:
    return images.build("agent")


def serves(site: Site, *services: str) -> bool:
    return is_served_by(site, {site.container(service).id for service in services})


def test_sidecar_leaves_with_its_server_and_follows_it_into_a_new_namespace(
    new_site: Callable[..., Site], agent_image: str
) -> None:
    with new_site(SIDECAR) as site:
        site.up()
        wait_until(lambda: serves(site, "web-1", "web-2"), "both web servers serve", 60)
        web, agent = site.container("web-1"), site.container("web-1-agent")
        docker("restart", "-t", "5", web.id)
        wait_until(lambda: "address lost" in agent.logs, "the sidecar notices", 30)
        wait_until(lambda: serves(site, "web-1", "web-2"), "both serve again", 60)
        assert agent.inspect()["RestartCount"] >= 1
        with requests(site.address(), 50.0) as tally:
            time.sleep(0.5)
            assert agent.stop() < 10
            assert web.stop() < 10
            wait_until(lambda: serves(site, "web-2"), "the other one serves")
        assert tally.failed == 0, tally.failures
        assert agent.exit_code == web.exit_code == 0


def servers(site: Site) -> int:
    text = site.container("haproxy").execute("cat", "/run/haproxy/haproxy.cfg")
    return len(re.findall(r"^ +server ", text, re.MULTILINE))


def test_labelled_containers_come_and_go_and_their_agent_is_replaced_without_a_lost_request(
    new_site: Callable[..., Site], agent_image: str
) -> None:
    with new_site(LABELS) as site:
        site.up(web=2)
        wait_until(lambda: servers(site) == 2, "two servers are known", 60)
        with requests(site.address(), 50.0) as tally:
            time.sleep(1)
            site.compose("up", "-d", "--no-build", "--no-deps", "--force-recreate", "agent")
            site.up(web=3)
            wait_until(lambda: servers(site) == 3, "a third one is known", 60)
            site.containers("web")[0].stop(3)
            wait_until(lambda: servers(site) == 2, "one is gone", 60)
        assert tally.failed == 0, tally.failures
        assert tally.answered > 0


def digest(site: Site, service: str) -> str:
    text = site.container(service).execute("cat", "/run/haproxy/haproxy.cfg")
    found = re.search(r"^# backends (\S+)", text, re.MULTILINE)
    assert found
    return found[1]


def test_two_balancers_agree_after_every_change(new_site: Callable[..., Site]) -> None:
    with new_site(*TWO) as site:
        for count in (2, 4, 3):
            site.up(web=count)
            for service in ("haproxy", "haproxy-2"):
                address = site.address(service)
                wait_until(
                    lambda address=address: is_served_by(site, names(site), address),
                    f"{service} has {count}",
                    60,
                )
            wait_until(lambda: digest(site, "haproxy") == digest(site, "haproxy-2"), "the digests agree")
        leaver = site.containers("web")[0]
        with requests(site.address(), 50.0) as one, requests(site.address("haproxy-2"), 50.0) as other:
            time.sleep(1)
            leaver.stop()
            time.sleep(2)
        assert (one.failed, other.failed) == (0, 0), (one.failures, other.failures)
        wait_until(lambda: digest(site, "haproxy") == digest(site, "haproxy-2"), "the digests agree")


def documented(language: str) -> str:
    """Return the block that a person copies from the manual."""
    (block,) = re.findall(rf"^```{language}\n(.*?)^```", MANUAL.read_text(), re.DOTALL | re.MULTILINE)
    return block


def greeting(site: Site) -> str:
    host, port = site.address()
    try:
        with urlopen(f"http://{host}:{port}/", timeout=5) as answer:
            return answer.read().decode()
    except OSError:
        return ""


@pytest.mark.parametrize("example", ["node", "python", "nginx"])
def test_image_of_ones_own_serves_and_leaves_as_copied_from_the_manual(
    images: Images, agent_image: str, new_site: Callable[..., Site], tmp_path: Path, example: str
) -> None:
    file = ROOT / "docs" / "howto" / "containers" / f"{example}.Dockerfile"
    assert file.read_text().endswith(f"\n\n{documented('dockerfile')}")
    own = tmp_path / "Dockerfile"
    own.write_text(file.read_text().replace("--from=gossip-agent", f"--from={agent_image}"))
    image = images.build("", tag=f"{images.prefix}-{example}", file=str(own))
    folder = tmp_path / "my site"
    folder.mkdir()
    text = documented("yaml").replace("build: .", f"image: {image}")
    (folder / "compose.yaml").write_text(text.replace("gossip-haproxy", f"{images.prefix}-haproxy"))
    shutil.copy(images.key, folder / "gossip.key")
    os.chown(folder / "gossip.key", 1000, -1)
    (folder / "gossip.key").chmod(0o600)
    with new_site(str(folder / "compose.yaml")) as site:
        site.up()
        wait_until(lambda: greeting(site) == f"hello from {example}\n", "it serves", 60)
        container, balancer = site.container("app"), site.container("haproxy")
        assert container.stop() < 10
        assert container.exit_code == 0
        assert balancer.members()[container.id] == "left"
        assert "can read the key" not in balancer.logs
