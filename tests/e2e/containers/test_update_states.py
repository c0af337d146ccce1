"""deploy/compose/update installs a good release from each state of the old containers, with each Compose."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import ROOT, EngineError, run
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.support.abilities import require
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

UPDATE = f"{ROOT}/deploy/compose/update web --check / --wait 2m"
REPLICAS = 2
PLUGINS = {"v2": "compose", "v5": "compose5", "swarm": "compose5"}
STATES = ("healthy", "status-500", "crash", "stopped", "one-stopped", "killed")


class Site:
    """A Compose project in `folder`, whose variable FAULT selects the release."""

    def __init__(self, folder: Path, name: str) -> None:
        self.folder = folder
        self.compose = "docker-compose"
        self.env = {"COMPOSE_PROJECT_NAME": name, "FAULT": "good", "DOCKER_CONFIG": str(folder)}

    def write(self, agent_image: str, haproxy_image: str) -> None:
        shutil.copy(APPLICATIONS / "shop/app.py", self.folder)
        (self.folder / "app.py").chmod(0o644)
        web = {
            "image": agent_image,
            "entrypoint": "gossip run -- python3 /app.py",
            "environment": ["GOSSIP_SERVICES=web=8000", "FAULT"],
            "volumes": ["./app.py:/app.py:ro"],
            "restart": "unless-stopped",
            "deploy": {"replicas": REPLICAS},
        }
        services = {"web": web, "gossip": {"image": haproxy_image}}
        networks = {"default": {"internal": True}}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services, "networks": networks}))

    def use_plugin(self, program: Path) -> None:
        (self.folder / "cli-plugins").mkdir()
        (self.folder / "cli-plugins/docker-compose").symlink_to(program)
        self.compose = "docker compose"

    def sh(self, commands: str) -> str:
        return run(["sh", "-ec", f"cd {self.folder}\n{commands}"], env=self.env, timeout=500)

    def containers(self) -> list[dict]:
        return json.loads(self.sh(f"docker inspect $({self.compose} ps -a -q web)"))

    def put_into(self, state: str) -> None:
        self.sh(f"FAULT={state} {self.compose} up -d -t 0")
        if state == "crash":  # Docker's delay between restarts doubles each time
            eventually(lambda: all(each["RestartCount"] > 6 for each in self.containers()), 180, interval=3)
        elif state == "stopped":
            self.sh(f"{self.compose} stop web")
        elif state == "one-stopped":
            self.sh(f"docker stop {self.containers()[0]['Id']}")
        elif state == "killed":
            env = os.environ | self.env
            with subprocess.Popen(
                UPDATE.split(), cwd=self.folder, env=env, stderr=subprocess.PIPE, text=True, process_group=0
            ) as update:
                assert any("checking the new" in line for line in update.stderr)
                os.killpg(update.pid, signal.SIGKILL)


@pytest.fixture
def site(request, new_site, images, tmp_path) -> Iterator[Site]:
    """A site. "v1" is the machine's own Compose, and "swarm" is a private daemon in Swarm mode."""
    wanted = (build_agent(images), f"{images.prefix}-haproxy")
    with ExitStack() as stack:
        made = Site(tmp_path, stack.enter_context(new_site()).name)
        made.write(*wanted)
        if request.param in PLUGINS:
            program = ROOT / ".peers" / PLUGINS[request.param] / "bin/docker-compose"
            require(str(program), request.config)
            made.use_plugin(program)
        if request.param == "swarm":
            (host,) = stack.enter_context(docker_hosts(1)).hosts
            host.load(*wanted)
            host.docker("swarm", "init", "--advertise-addr", host.address)
            made.env["DOCKER_HOST"] = f"unix://{host.socket}"
        yield made


NEEDS_V1 = pytest.mark.needs("docker-compose")
LONG = [pytest.mark.soak, pytest.mark.timeout(300 * len(STATES))]


@pytest.mark.parametrize(
    ("site", "states"),
    [
        pytest.param("v2", ["crash"], id="v2-crash"),
        pytest.param("v5", ["one-stopped"], id="v5-one-stopped"),
        pytest.param("v1", STATES, id="v1-all", marks=[*LONG, NEEDS_V1]),
        pytest.param("v2", STATES, id="v2-all", marks=LONG),
        pytest.param("v5", STATES, id="v5-all", marks=LONG),
        pytest.param("swarm", STATES, id="swarm-all", marks=[*LONG, NEEDS_RIG]),
    ],
    indirect=["site"],
)
def test_good_release_replaces_every_replica_and_serves_after_a_restart(site: Site, states, show) -> None:
    for state in states:
        site.put_into(state)
        output = site.sh(f"{UPDATE} 2>&1")
        containers = site.containers()
        assert len(containers) == REPLICAS, output
        site.sh(f"{site.compose} restart -t 0 web")
        for container in containers:
            assert "FAULT=good" in container["Config"]["Env"], output
            assert "." not in container["Name"], output
            site.sh(f"docker exec {container['Id']} gossip ready --wait 2m")
        show(f"{state}: {output.splitlines()[-1]}")


@pytest.mark.soak
@pytest.mark.parametrize("site", [pytest.param("v1", marks=NEEDS_V1), "v2", "v5"], indirect=True)
def test_advice_for_forgotten_files_keeps_their_settings(site: Site) -> None:
    production = {"environment": ["DATABASE=${DATABASE}"], "deploy": {"replicas": 1}}
    (site.folder / "prod.yaml").write_text(json.dumps({"services": {"web": production}}))
    (site.folder / "prod.env").write_text("DATABASE=production\n")
    site.sh(f"{site.compose} -f compose.yaml -f prod.yaml --env-file prod.env up -d")
    advice = set()
    for command in (UPDATE, f"COMPOSE_PROJECT_NAME=$COMPOSE_PROJECT_NAME-other {UPDATE}"):
        with pytest.raises(EngineError, match="run: COMPOSE_PROJECT_NAME") as refusal:
            site.sh(command)
        advice.add(str(refusal.value).partition("run: ")[2].strip())
    (command,) = advice
    assert "replaced 1 of 1 containers of web, but nothing has changed" in site.sh(f"{command} 2>&1")
    assert "DATABASE=production" in site.containers()[0]["Config"]["Env"]


@pytest.mark.soak
@pytest.mark.parametrize("site", [pytest.param("v1", marks=NEEDS_V1), "v2", "v5"], indirect=True)
def test_changed_network_stops_no_container(site: Site) -> None:
    site.put_into("healthy")
    site.sh("""sed -i 's/"internal"/"driver_opts": {"com.docker.network.driver.mtu": "1400"}, &/' *.yaml""")
    with pytest.raises(EngineError, match=r"a network of web has changed|needs to be recreated"):
        site.sh(UPDATE)
    for container in site.containers():
        site.sh(f"docker exec {container['Id']} gossip ready --wait 2m")


@pytest.mark.soak
@pytest.mark.parametrize("site", ["v2", "v5"], indirect=True)
@pytest.mark.parametrize(
    "start",
    [
        "docker compose -f deploy/site.yaml",
        "rm deploy/.env; docker compose -f deploy/site.yaml",
        "docker compose -f deploy/site.yaml --project-directory .",
        "COMPOSE_FILE=deploy/site.yaml docker compose",
    ],
    ids=["flag", "flag-without-env", "project-directory", "variable"],
)
def test_advice_keeps_the_environment_file_and_the_directory_of_the_start(site: Site, start: str) -> None:
    site.sh(f"""
        mkdir deploy; cp app.py deploy
        sed 's/"FAULT"/"DATABASE=${{DATABASE:-default}}"/' compose.yaml >deploy/site.yaml; rm compose.yaml
        echo DATABASE=outer >.env; echo DATABASE=inner >deploy/.env
        {start} up -d --scale web=1""")
    with pytest.raises(EngineError, match="run: COMPOSE_PROJECT_NAME") as refusal:
        site.sh(UPDATE)
    command = str(refusal.value).partition("run: ")[2].strip()
    assert "replaced 1 of 1 containers of web, but nothing has changed" in site.sh(f"{command} 2>&1")
