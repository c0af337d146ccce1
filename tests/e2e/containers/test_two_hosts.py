"""Runs deploy/compose on a load balancer host and on two hosts with two applications each.

The hosts share only the encryption key, and the applications know nothing about gossip.
"""

import json
import logging
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.containers.engine import ROOT, ComposeSite, Images, internal_network
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.second_engine import Engine, second_engine, unavailable_reason
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1800)]

ROUNDS = 10
RATE = 50.0
OTHERS = ("POST", "/", "50", "GET", "/?delay=4", "0.5", "POST", "/?delay=2", "1", "GET", "/blog", "10")
APPLICATION = "image: {image}, entrypoint: [python3, /srv/app/app.py], healthcheck: {{disable: true}}"
SERVICES = """
services:
  web: {{{application}}}
  blog: {{{application}, ports: ["8000"], labels: {{gossip.service: blog}}}}
"""
log = logging.getLogger(__name__)


@pytest.fixture
def network(new_site: Callable[..., ComposeSite]) -> Iterator[str]:
    with internal_network(new_site().name) as name:
        yield name


@pytest.fixture
def engines(network: str, images: Images) -> Iterator[list[Engine]]:
    """The Docker daemons of the load balancer host and of two application hosts."""
    if reason := unavailable_reason():
        pytest.skip(reason)
    agent = images.build("agent")
    with ExitStack() as stack:
        made = []
        for number, wanted in ((250, f"{images.prefix}-haproxy"), (251, agent), (252, agent)):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
            made.append(stack.enter_context(second_engine(network, folder, number, publishes=True)))
            for image in dict.fromkeys((wanted, f"{images.prefix}-web")):
                made[-1].load(image)
        yield made


class AppHost:
    """A host with two applications, and the agent that announces them."""

    def __init__(self, engine: Engine, folder: Path, images: Images, seed: str, name: str) -> None:
        self._engine = engine
        self._files = ("-f", str(folder / "host.yaml"), "-f", str(folder / "services.yaml"))
        self._env = {"IMAGE_PREFIX": images.prefix, "SEED": seed, "NODE": name}
        self._env |= {"WEB_PORT": "8000", "ENGINE_SOCKET": engine.socket}

    def compose(self, *arguments: str) -> str:
        return self._engine.compose("site", *self._files, *arguments, **self._env)

    def replace(self, service: str) -> None:
        """Replace an application as the how-to describes."""
        self.compose("exec", "-T", "agent", "gossip", "drain", "--service", service)
        self.compose("up", "-d", "--no-deps", "--force-recreate", service)
        self.compose("exec", "-T", "agent", "gossip", "undrain", "--service", service)


def test_ten_deploys_on_two_hosts_lose_no_request(
    network: str, engines: list[Engine], images: Images, tmp_path: Path
) -> None:
    edge, *others = engines
    for name in ("balancer", "host"):
        shutil.copy(ROOT / f"deploy/compose/{name}.yaml", tmp_path)
    shutil.copy(images.key, tmp_path / "gossip.key")
    application = APPLICATION.format(image=f"{images.prefix}-web")
    (tmp_path / "services.yaml").write_text(SERVICES.format(application=application))
    began = time.monotonic()
    balancer = {"IMAGE_PREFIX": images.prefix, "ROUTES": "*=web,*/blog=blog"}
    edge.compose("edge", "-f", str(tmp_path / "balancer.yaml"), "up", "-d", **balancer)
    hosts = [AppHost(each, tmp_path, images, edge.address, f"host-{n}") for n, each in enumerate(others, 1)]
    for host in hosts:
        host.compose("up", "-d")
    (haproxy,) = edge.docker("ps", "-q").split()
    told = ("exec", haproxy, "gossip-lb", "status", "--format", "json")

    def serving() -> int:
        return sum(row["haproxy"].startswith("UP") for row in json.loads(edge.docker(*told))["servers"])

    eventually(lambda: serving() == 4, 120, "all four serve")
    log.info("two hosts serve %.1f s after the first command", time.monotonic() - began)
    with requests_within(network, (edge.address, 8080), RATE, images, *OTHERS) as tally:
        began = time.monotonic()
        for _ in range(ROUNDS):
            for host in hosts:
                for service in ("web", "blog"):
                    host.replace(service)
        each = (time.monotonic() - began) / ROUNDS / 4
    log.info("%d requests, %d failed, %.1f s a deploy", tally.sent, tally.failed, each)
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE
