"""The example Compose files work at the paths of all releases."""

import shutil
import subprocess

import pytest
import yaml

from tests.support.abilities import require
from tests.support.paths import ROOT

pytestmark = pytest.mark.system

SITES = {
    "labels": (["compose.labels.yaml"], ["deploy/compose/labels.yaml"]),
    "sidecar": (["compose.sidecar.yaml"], ["deploy/compose/sidecar.yaml"]),
    "two": (
        ["compose.yaml", "compose.two-haproxy.yaml"],
        ["compose.yaml", "deploy/compose/two-haproxy.yaml"],
    ),
}


@pytest.fixture(params=["docker-compose", str(ROOT / ".peers/compose/bin/docker-compose")], ids=["v1", "v2"])
def configuration(request, tmp_path):
    """Return a function that resolves Compose files in a clone whose ``.env`` names a private key."""
    if not shutil.which(request.param):
        require(str(ROOT / ".peers/compose/bin/docker-compose"), request.config)
        pytest.skip("this machine has only Compose v2")
    shutil.copytree(ROOT / "deploy/compose", tmp_path / "deploy/compose")
    for file in ROOT.glob("compose*.yaml"):
        shutil.copy(file, tmp_path, follow_symlinks=False)
    (tmp_path / ".env").write_text("GOSSIP_KEY_FILE=./gossip.key\n")

    def resolve(files):
        command = [request.param, "-p", "site", *(f"--file={file}" for file in files), "config"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return yaml.safe_load(done.stdout)

    return resolve


def containers(configuration):
    """Return the settings of each service that has a container."""
    services = configuration["services"]
    replicas = {name: service.pop("deploy", {}).get("replicas", 1) for name, service in services.items()}
    return {name: service for name, service in services.items() if replicas[name]}


@pytest.mark.parametrize("site", SITES)
def test_both_paths_give_the_same_containers_and_the_root_has_its_own_key(configuration, tmp_path, site):
    in_root, in_deploy = map(configuration, SITES[site])
    assert containers(in_root) == containers(in_deploy)
    assert in_root.get("networks") == in_deploy.get("networks")
    for services in (in_root["services"], in_deploy["services"]):
        built = [service["image"] for service in services.values() if "build" in service]
        assert len(built) == len(set(built)), "BuildKit fails if two builds write one name"
    assert in_root["volumes"] == in_deploy["volumes"]
    assert in_root["secrets"]["gossip_key"]["file"] == str(tmp_path / "gossip.key")
