"""Podman with private storage and a private network namespace.

It also stands in for a cluster that runs the pods of deploy/kubernetes. Podman 4.3 does not support native
sidecars, exec probes, hooks or pod addresses in variables, so `pods` removes them from the manifests.
"""

import copy
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from tests.e2e.containers.engine import ROOT, run
from tests.support.waiting import eventually

MANIFESTS = ROOT / "deploy" / "kubernetes"
NETWORK = "gossip"
CONDA = ROOT / ".peers" / "podman"
"""Podman from conda-forge, which needs no system-wide installation."""
STORAGE = """\
[storage]
driver = "{driver}"
graphroot = "{folder}/storage"
runroot = "{folder}/run"
[storage.options.overlay]
mount_program = "/usr/bin/fuse-overlayfs"
"""
CONTAINERS = """\
[containers]
default_ulimits = []
[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
tmp_dir = "{folder}/tmp"
static_dir = "{folder}/static"
volume_path = "{folder}/volumes"
lock_type = "file"
helper_binaries_dir = ["{prefix}/lib/podman", "{prefix}/libexec/podman"]
"""


def find_podman() -> Path | None:
    """Return the podman program: the checkout's own, else the system's, else None."""
    found = shutil.which("podman", path=f"{CONDA}/bin{os.pathsep}{os.environ['PATH']}")
    return Path(found) if found else None


def pods(deployment: str, count: int, prefix: str) -> list[dict[str, Any]]:
    """Return the pods that a cluster would create from a shipped Deployment, minus what Podman lacks.

    The images are named after `prefix`.
    """
    documents = yaml.safe_load_all((MANIFESTS / f"{deployment}.yaml").read_text())
    (found,) = (one for one in documents if one["kind"] == "Deployment")
    made = []
    for number in range(count):
        name, spec = f"{deployment}-{number}", copy.deepcopy(found["spec"]["template"]["spec"])
        spec["containers"] = [*spec.pop("initContainers", []), *spec["containers"]]
        for container in spec["containers"]:
            for key in ("restartPolicy", "startupProbe", "readinessProbe", "lifecycle", "ports"):
                container.pop(key, None)
            container["env"] = [
                item if "value" in item else {"name": item["name"], "value": name}
                for item in container.get("env", ())
                if "status.podIP" not in str(item)
            ]
            container["image"] = container["image"].replace("gossip", prefix)
            for mount in container["volumeMounts"]:
                mount["name"] = _own(name, mount["name"])
        for volume in spec["volumes"]:
            volume["name"] = _own(name, volume["name"])
            if "secret" in volume:
                volume["secret"]["optional"] = False  # without it podman 4.3 crashes
        made.append({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    return made


def _own(pod: str, volume: str) -> str:
    """Name a volume after its pod. Otherwise Podman would share the volume among all pods."""
    return f"{pod}-{volume}"


class Podman:
    """A Podman with its files in `folder`, and its networks in a namespace without an outside route."""

    def __init__(self, program: Path, folder: Path, namespace: str) -> None:
        self.enter_namespace = ("nsenter", f"--net=/run/netns/{namespace}")
        self._folder = folder
        self._command = (*self.enter_namespace, str(program))
        self._env = {"PATH": f"{program.parent}{os.pathsep}{os.environ['PATH']}"}
        driver = "overlay" if Path("/usr/bin/fuse-overlayfs").exists() else "vfs"
        for variable, text in (("CONTAINERS_CONF", CONTAINERS), ("CONTAINERS_STORAGE_CONF", STORAGE)):
            file = folder / variable
            file.write_text(text.format(folder=folder, prefix=program.parents[1], driver=driver))
            self._env[variable] = str(file)

    def __call__(self, *arguments: str) -> str:
        """Run ``podman`` and return its output."""
        return run([*self._command, *arguments], env=self._env, timeout=300)

    @contextmanager
    def api(self) -> Iterator[Path]:
        """Serve the Docker-compatible API, and yield the path of its socket."""
        path = self._folder / "podman.sock"
        command = [*self._command, "system", "service", "--time=0", f"unix://{path}"]
        with subprocess.Popen(command, env=os.environ | self._env) as process:
            try:
                eventually(path.exists, what="Podman listens")
                yield path
            finally:
                process.kill()

    def load(self, image: str) -> None:
        """Copy an image from Docker."""
        run(["sh", "-c", 'docker save "$1" | podman load -q', "-", image], env=self._env, timeout=300)

    def play(self, *documents: dict[str, Any]) -> None:
        """Create what the documents describe."""
        file = self._folder / "play.yaml"
        file.write_text(yaml.safe_dump_all(documents))
        self("kube", "play", "--network", f"{NETWORK}:alias=gossip", str(file))


@contextmanager
def podman(program: Path, folder: Path, name: str) -> Iterator[Podman]:
    """Yield a Podman with an internal network, and remove everything that it created afterwards."""
    run(["ip", "netns", "add", name])
    try:
        run(["ip", "-n", name, "link", "set", "lo", "up"])
        made = Podman(program, folder, name)
        made("network", "create", "--internal", NETWORK)
        try:
            yield made
        finally:
            made("pod", "rm", "-f", "-t", "3", "-a")
            made("rm", "-f", "-t", "0", "-a")
            made("system", "reset", "--force")
    finally:
        run(["ip", "netns", "delete", name])
