"""Other container setups: a sidecar agent, labelled containers and two load balancers."""

import re
import time
from collections.abc import Callable
from contextlib import suppress

import pytest
import yaml

from tests.e2e.containers.engine import BUILD_TIMEOUT, ROOT, ComposeSite, Images, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.support.http_client import urlopen
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

SIDECAR = "compose.sidecar.yaml"
SHARED_NETWORK = ("compose.yaml", "tests/e2e/containers/shared-network.yaml")
LABELS = "compose.labels.yaml"
TWO = ("compose.yaml", "compose.two-haproxy.yaml")


@pytest.fixture(scope="session")
def agent_image(images: Images) -> str:
    return images.build("agent")


def serves(site: ComposeSite, *services: str) -> bool:
    return is_served_by(site, {site.container(service).id for service in services})


def test_sidecar_example_builds_and_serves(new_site, images: Images, tmp_path) -> None:
    # With Compose 1.29, internal.yaml would replace the whole network, including its subnet.
    network = yaml.safe_load((ROOT / SIDECAR).read_text())["networks"]["default"]
    internal = tmp_path / "internal.yaml"
    internal.write_text(yaml.safe_dump({"networks": {"default": network | {"internal": True}}}))
    with ComposeSite(new_site().name, images, (SIDECAR, str(internal))) as site:
        site.compose("up", "-d", "--build", timeout=BUILD_TIMEOUT)
        eventually(lambda: serves(site, "web-1", "web-2"), 60, "both web servers serve")


def test_sidecar_leaves_with_its_server_and_follows_it_into_a_new_namespace(
    new_site: Callable[..., ComposeSite], agent_image: str
) -> None:
    with new_site(*SHARED_NETWORK) as site:
        site.up(web=0)
        eventually(lambda: serves(site, "web-1", "web-2"), 60, "both web servers serve")
        web, agent = site.container("web-1"), site.container("web-1-agent")
        docker("restart", "-t", "5", web.id)
        eventually(lambda: "address lost" in agent.logs, 30, "the sidecar notices")
        # HAProxy's health check passes before the sidecar is back.
        eventually(lambda: "msg=joined" in agent.logs.partition("address lost")[2], 60, "the sidecar rejoins")
        eventually(lambda: serves(site, "web-1", "web-2"), 60, "both serve again")
        assert agent.inspect()["RestartCount"] >= 1
        with requests(site.address(), 50.0) as tally:
            time.sleep(0.5)
            assert agent.stop() < 10
            assert web.stop() < 10
            eventually(lambda: serves(site, "web-2"), what="the other one serves")
        assert tally.failed == 0, tally.failures
        assert agent.exit_code == web.exit_code == 0


def servers(site: ComposeSite) -> int:
    text = site.container("haproxy").execute("cat", "/run/haproxy/haproxy.cfg")
    return len(re.findall(r"^ +server engine\b", text, re.MULTILINE))  # other servers hold waiting requests


def responds(site: ComposeSite) -> bool:
    host, port = site.address()
    with suppress(OSError), urlopen(f"http://{host}:{port}/", timeout=10):
        return True
    return False


@pytest.mark.usefixtures("sole_user_of_labels")
def test_labelled_containers_come_and_go_and_their_agent_is_replaced_without_a_lost_request(
    new_site: Callable[..., ComposeSite], agent_image: str
) -> None:
    with new_site(LABELS) as site:
        site.up(web=2)
        eventually(lambda: servers(site) == 2, 60, "two servers are known")
        # haproxy.cfg has the servers a moment before a new HAProxy serves them.
        eventually(lambda: responds(site), 60, "the site responds")
        with requests(site.address(), 50.0) as tally:
            time.sleep(1)
            site.compose("up", "-d", "--no-build", "--no-deps", "--force-recreate", "agent")
            site.up(web=3)
            eventually(lambda: servers(site) == 3, 60, "a third one is known")
            site.containers("web")[0].stop(3)
            eventually(lambda: servers(site) == 2, 60, "one is gone")
        assert tally.failed == 0, tally.failures
        assert tally.answered > 0


def digest(site: ComposeSite, service: str) -> str:
    text = site.container(service).execute("cat", "/run/haproxy/haproxy.cfg")
    found = re.search(r"^# backends (\S+)", text, re.MULTILINE)
    assert found
    return found[1]


def test_two_balancers_agree_after_every_change(new_site: Callable[..., ComposeSite]) -> None:
    with new_site(*TWO) as site:
        site.compose("build", "haproxy-2", timeout=BUILD_TIMEOUT)
        for count in (2, 4, 3):
            site.up(web=count)
            for service in ("haproxy", "haproxy-2"):
                address = site.address(service)
                eventually(
                    lambda address=address: is_served_by(site, names(site), address),
                    60,
                    f"{service} has {count}",
                )
            eventually(lambda: digest(site, "haproxy") == digest(site, "haproxy-2"), what="the digests agree")
        leaver = site.containers("web")[0]
        with requests(site.address(), 50.0) as one, requests(site.address("haproxy-2"), 50.0) as other:
            time.sleep(1)
            leaver.stop()
            time.sleep(2)
        assert (one.failed, other.failed) == (0, 0), (one.failures, other.failures)
        eventually(lambda: digest(site, "haproxy") == digest(site, "haproxy-2"), what="the digests agree")
