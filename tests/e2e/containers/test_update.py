"""deploy/compose/update under GETs and POSTs, with the agent in the image and with labels.

Each site also has a container without a shell, and a running ``compose run`` job of the updated service.
"""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager

import pytest

from lb.demo.load import Tally
from tests.e2e.containers.engine import ROOT, ComposeSite, Container, EngineError, Images, docker
from tests.e2e.containers.load import requests_within
from tests.e2e.containers.site import is_served_by
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

SHOP = "tests/applications/shop"
REPLICAS = 2


class Shop:
    """A site whose service `web` gets new images."""

    def __init__(self, site: ComposeSite, images: Images, *, has_labels: bool) -> None:
        self.site, self.images, self.has_labels = site, images, has_labels
        self.job = ""

    def start(self) -> None:
        self.images.build("agent")
        self.release("")
        self._add_agent("bare", self.site.environment["SHOP_IMAGE"], f"{self.images.prefix}-shop-bare")
        self.site.environment["NETWORK"] = self.site.network
        self.site.up(web=REPLICAS)
        job = self.site.compose("run", "-d", "web", "python3", "app.py", "worker")
        self.job = docker("inspect", "-f", "{{.Id}}", job)[:12]
        eventually(lambda: is_served_by(self.site, self.servers()), 120, "all containers serve")

    def release(self, fault: str) -> None:
        """Build an image with `fault`, and put it into the Compose file."""
        image = f"{self.images.prefix}-shop:{fault or 'good'}"
        self.images.build(
            "", f"--build-arg=FAULT={fault}", tag=image, file=f"{SHOP}/Dockerfile", context=SHOP
        )
        if not self.has_labels:
            image = self._add_agent("inside", image, f"{image}-inside")
        self.site.environment["SHOP_IMAGE"] = image

    def _add_agent(self, target: str, base: str, tag: str) -> str:
        arguments = (f"--build-arg=AGENT={self.images.prefix}-agent", f"--build-arg=SHOP={base}")
        return self.images.build(target, *arguments, tag=tag, file=f"{SHOP}/agent.Dockerfile", context=SHOP)

    def servers(self) -> set[str]:
        return {container.id for container in self.site.containers("web")} - {self.job}

    def load(self) -> AbstractContextManager[Tally]:
        return requests_within(self.site.network, ("haproxy", 8080), 20, self.images, "POST", "/", "10")

    def assert_kept(self, before: set[str], count: int) -> None:
        """Assert that the site is complete, and still has `count` of the containers in `before`."""
        servers = self.servers()
        assert len(servers) == REPLICAS
        assert len(servers & before) == count
        assert Container(self.job).is_running
        eventually(lambda: is_served_by(self.site, servers), what="exactly these containers serve")
        if self.has_labels:
            assert "hold." not in self.site.container("agent").execute("gossip", "info")


# test_compose_page.py and test_site.py update containers that have the agent inside, at every commit.
@pytest.fixture(
    scope="module",
    params=[
        "labels-v2",
        *(pytest.param(name, marks=pytest.mark.soak) for name in ("labels-v1", "inside-v1", "inside-v2")),
    ],
)
def shop(request, new_site, images, sole_user_of_labels) -> Iterator[Shop]:
    """A running site. "v1" stands for the machine's own Compose, which is version 1 on Debian 12."""
    setup, version = request.param.split("-")
    overlays = [f"{SHOP}/labels.yaml"] if setup == "labels" else []
    with new_site(f"{SHOP}/site.yaml", *overlays) as site:
        if version == "v2":
            site.use_plugin(request.getfixturevalue("compose_v2"))
        made = Shop(site, images, has_labels=bool(overlays))
        made.start()
        if request.param == "labels-v1":  # as for an agent that is not part of the project
            site.environment["UPDATE_AGENT"] = f"docker exec {site.container('agent').id} gossip"
        yield made


@pytest.mark.parametrize("fault", ["", pytest.param("warm-up", marks=pytest.mark.soak)])
def test_working_image_replaces_every_container_and_no_request_fails(shop: Shop, fault: str) -> None:
    before = shop.servers()
    shop.release(fault)
    with shop.load() as tally:
        shop.site.update("web")
    shop.assert_kept(before, 0)
    assert tally.answered == tally.sent > 0, tally.failures


@pytest.mark.soak
@pytest.mark.parametrize(
    ("fault", "wait", "reason"),
    [
        ("crash", "1h", "shop: cannot reach the database"),
        ("failing-check", "15s", "not ready: .* GET / .* returns 503"),
        ("loopback", "15s", "listens only on loopback|not ready: service shop has no instance"),
    ],
    ids=["crash", "failing-check", "loopback"],
)
def test_broken_image_leaves_the_old_containers_and_no_request_fails(shop: Shop, fault, wait, reason) -> None:
    before = shop.servers()
    shop.release(fault)
    with shop.load() as tally, pytest.raises(EngineError, match=reason) as failure:
        shop.site.update("web", "--wait", wait)
    assert "exit code 1\n" in str(failure.value)
    shop.assert_kept(before, REPLICAS)
    assert tally.answered == tally.sent > 0, tally.failures


@pytest.mark.parametrize("check", [("--check", "/"), ()], ids=["given", "default"])
def test_image_that_fails_only_the_check_of_update_gets_no_request(shop: Shop, check) -> None:
    before = shop.servers()
    shop.release("errors")
    with shop.load() as tally, pytest.raises(EngineError, match="not ready: "):
        shop.site.update("web", *check, "--wait", "8s")
    shop.assert_kept(before, REPLICAS)
    assert tally.answered == tally.sent > 0, tally.failures


@pytest.mark.soak
def test_soak_rejects_an_image_that_answers_500_behind_a_passing_check(shop: Shop) -> None:
    before = shop.servers()
    shop.release("errors")
    with shop.load() as tally, pytest.raises(EngineError, match="not ready: "):
        shop.site.update("web", "--check", "/healthz", "--check-ignore", "/", "--soak", "30s")
    shop.assert_kept(before, REPLICAS)
    assert set(tally.failures) == {"status 500"}


@pytest.mark.soak
@pytest.mark.parametrize(
    ("soak", "line", "kept"),
    [("1h", "soak: comparing", REPLICAS), ("0s", "removing the old container", REPLICAS - 1)],
    ids=["during-check", "during-removal"],
)
def test_ctrl_c_leaves_a_complete_site_and_no_request_fails(shop: Shop, soak, line, kept) -> None:
    before = shop.servers()
    shop.release("")
    # If pytest is a background job, it ignores SIGINT, and a shell cannot trap an ignored signal.
    command = ["env", "--default-signal=INT", "deploy/compose/update", "web", "--soak", soak]
    env = os.environ | shop.site.script_environment
    with (
        shop.load() as tally,
        subprocess.Popen(
            command, cwd=ROOT, env=env, stderr=subprocess.PIPE, text=True, process_group=0
        ) as update,
    ):
        assert any(line in shown for shown in update.stderr)
        os.killpg(update.pid, signal.SIGINT)
        assert f"stopped after replacing {REPLICAS - kept} of" in update.stderr.read()
    assert update.returncode == 130
    shop.assert_kept(before, kept)
    assert tally.answered == tally.sent > 0, tally.failures


@pytest.mark.soak
def test_invalid_flag_changes_nothing(shop: Shop) -> None:
    before = shop.servers()
    shop.release("")
    with pytest.raises(EngineError, match="exit code 2"):
        shop.site.update("web", "--soak", "long")
    shop.assert_kept(before, REPLICAS)


@pytest.mark.parametrize("version", ["v2", pytest.param("v1", marks=pytest.mark.soak)])
def test_service_that_cannot_be_updated_is_refused_before_any_change(
    request, new_site, images, tmp_path, version
):
    file = tmp_path / "compose.yaml"
    web = {"image": images.build("agent"), "entrypoint": ["sleep", "600"], "stop_signal": "SIGKILL"}

    def configure(**settings):
        other = web | {"container_name": "never-started"}
        file.write_text(json.dumps({"services": {"other": other, "web": web | settings, "worker": web}}))

    ports = ["127.0.0.1:18474:8000"]  # an internal network publishes nothing
    configure(volumes=["/up loads"], ports=ports)
    with new_site(str(file)) as site:
        if version == "v2":
            site.use_plugin(request.getfixturevalue("compose_v2"))
        site.compose("up", "-d", "web")
        before = site.container("web").id
        as_root = ("exec", "-u", "0", before)
        docker(*as_root, "mkdir", "/up loads/2026")
        configure()
        with pytest.raises(EngineError, match="not ready: the agent does not respond"):  # no file is lost
            site.update("web", "--wait", "0s")
        docker(*as_root, "touch", "/up loads/2026/.photo")
        for settings, reason in [
            ({"network_mode": "host"}, "'network_mode: host'"),
            ({"network_mode": "service:other"}, "'network_mode: service:other'"),
            ({"container_name": "shop"}, "'container_name: shop'"),
            ({"networks": {"default": {"ipv4_address": "10.0.0.9"}}}, "'ipv4_address: 10.0.0.9'"),
            ({"ports": ports}, "'ports: 18474'"),
            ({}, "anonymous volume /up loads"),
        ]:
            configure(**settings)
            with pytest.raises(EngineError, match=rf"exit code 2\s+update: .*{reason}.*\s*$"):
                site.update("web")
        with pytest.raises(EngineError, match="not ready: the agent does not respond"):
            site.update("web", "--wait", "0s", "--renew-anon-volumes")
        assert site.container("web").id == before

        site.compose("up", "-d", "--scale", "web=2", "web")
        configure(ports=["18475:8000"])  # only the first new container could have this port
        with pytest.raises(EngineError, match=r"exit code 2\s+update: .*'ports: 18475'"):
            site.update("web")


@pytest.mark.soak
def test_answer_from_the_old_containers_agent_does_not_count(new_site, images, tmp_path):
    file = tmp_path / "compose.yaml"
    variables = ["GOSSIP_SERVICES=web=8000", "GOSSIP_RETRY_JOIN=lb", "GOSSIP_RETRY_INTERVAL=1s"]
    web = {
        "image": images.build("agent"),
        "user": "0",
        "entrypoint": "gossip run -- python3 -m http.server $WEB_PORT",
        "environment": [*variables, "GOSSIP_RPC_ADDR=unix:/mnt/rpc.sock"],
        "volumes": ["sockets:/mnt"],
    }
    services = {"web": web, "lb": {"image": f"{images.prefix}-haproxy", "dns": "127.0.0.1"}}
    file.write_text(json.dumps({"services": services, "volumes": {"sockets": {}}}))
    with new_site(str(file)) as site:
        site.environment["WEB_PORT"] = "8000"
        site.up()
        before = site.container("web").id
        site.environment["WEB_PORT"] = "8001"
        with pytest.raises(EngineError, match="both answer as the member"):
            site.update("web")
        assert site.container("web").id == before
        assert "svc.web=8000" in site.container("lb").execute("gossip", "members"), "it was left drained"
