"""Controls Docker through its command line: images, Compose projects and standalone containers.

Everything that a test starts is labelled with its project, and is removed by that label afterwards.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

from tests.support.isolation import free_port_on
from tests.support.paths import ROOT
from tests.support.waiting import NotReadyError, eventually

HEALTH_CHECK_INTERVAL = 2
BASES = ("debian:bookworm-slim", "python:3.11-slim-bookworm")
BUNDLED_PYTHON = "/opt/gossip/runtime/gossip-runtime"
COMPOSE_V2 = ROOT / ".peers/compose/bin/docker-compose"
PROJECT_LABEL = "com.docker.compose.project"
COMMAND_TIMEOUT = 60.0
BUILD_TIMEOUT = 600.0
SHOWN_LOG_LINES = 300

Address = tuple[str, int]
"""Host and port."""


class EngineError(NotReadyError):
    """A Docker command failed. The message contains its output. `eventually` retries after this error."""


def run(command: Sequence[str], *, env: Mapping[str, str] = {}, timeout: float = COMMAND_TIMEOUT) -> str:
    """Run a command and return its output; raise EngineError if it fails."""
    done = subprocess.run(
        list(command),
        cwd=ROOT,
        env={**os.environ, **env},
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
    )
    if done.returncode:
        raise EngineError(f"{' '.join(command)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def docker(*arguments: str, timeout: float = COMMAND_TIMEOUT) -> str:
    """Run ``docker`` and return its output."""
    return run(["docker", *arguments], timeout=timeout)


@cache
def compose_command() -> tuple[str, ...]:
    """Return the command that runs Compose on this machine, or () if Compose is not installed."""
    if shutil.which("docker"):
        plugin = subprocess.run(["docker", "compose", "version"], capture_output=True, check=False)
        if plugin.returncode == 0:
            return ("docker", "compose")
    return ("docker-compose",) if shutil.which("docker-compose") else ()


def install_compose_v2(folder: Path) -> str:
    """Link `COMPOSE_V2` into `folder` as Docker's plugin, and return the value for DOCKER_CONFIG."""
    plugins = folder / "cli-plugins"
    plugins.mkdir(parents=True)
    (plugins / COMPOSE_V2.name).symlink_to(COMPOSE_V2)
    return str(folder)


@cache
def missing() -> str:
    """Return why the Docker tests cannot run on this machine, or "" if they can."""
    if not shutil.which("docker"):
        return "docker IS NOT INSTALLED"
    try:
        docker("info", timeout=20)
    except (EngineError, subprocess.TimeoutExpired):
        return "NO CONTAINER ENGINE ANSWERS (docker info)"
    if not compose_command():
        return "docker compose IS NOT INSTALLED: apt-get install docker-compose"
    return ""


class Images:
    """Images built from this checkout under unique names. Layers from earlier runs are reused."""

    key = ROOT / "images" / "demo.key"

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.build_seconds: dict[str, float] = {}
        self._network = ""

    def bootstrap(self, suite: str = "bookworm") -> None:
        """Build or pull the base images, and find a network from which builds can reach the package index."""
        run(["images/bootstrap-base"], env=self.environment | {"SUITE": suite}, timeout=BUILD_TIMEOUT)
        probe = ("--entrypoint", "bash", f"debian:{suite}-slim", "-c", ": </dev/tcp/deb.debian.org/80")
        try:
            docker("run", "--rm", *probe)
        except EngineError:
            self._network = "host"

    @property
    def environment(self) -> dict[str, str]:
        """Environment variables for Compose and scripts. Every client supports the classic builder."""
        network = {"BUILD_NETWORK": self._network} if self._network else {}
        return {
            "IMAGE_PREFIX": self.prefix,
            "DOCKER_BUILDKIT": "0",
            "COMPOSE_DOCKER_CLI_BUILD": "0",
        } | network

    def build(
        self, target: str, *options: str, tag: str = "", file: str = "images/Dockerfile", context: str = "."
    ) -> str:
        """Build one target and return the image's name."""
        name = tag or f"{self.prefix}-{target}"
        began = time.monotonic()
        network = ("--network", self._network) if self._network else ()
        chosen = ("--target", target) if target else ()
        run(
            ["docker", "build", "-q", *network, "-f", file, *chosen, "-t", name, *options, context],
            env=self.environment,
            timeout=BUILD_TIMEOUT,
        )
        self.build_seconds[name] = time.monotonic() - began
        return name


class Container:
    """A Docker container."""

    def __init__(self, identity: str) -> None:
        self.id = identity[:12]

    def __repr__(self) -> str:
        return f"Container({self.id})"

    def inspect(self) -> Any:
        """Return the output of ``docker inspect``."""
        return json.loads(docker("inspect", self.id))[0]

    @property
    def exit_code(self) -> int:
        """The container's exit code, once it has exited."""
        return int(self.inspect()["State"]["ExitCode"])

    @property
    def is_running(self) -> bool:
        """Whether the container's init process is running."""
        return bool(self.inspect()["State"]["Running"])

    @property
    def health(self) -> str:
        """The status of the container's health check."""
        return str(self.inspect()["State"]["Health"]["Status"])

    @property
    def address(self) -> str:
        """The container's address in its only network."""
        (network,) = self.inspect()["NetworkSettings"]["Networks"].values()
        return str(network["IPAddress"])

    @property
    def logs(self) -> str:
        """The container's output, including standard error."""
        done = subprocess.run(
            ["docker", "logs", self.id], capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=True
        )
        return done.stdout + done.stderr

    def logs_after(self, mark: int) -> str:
        """Return the output after the first `mark` characters. `mark` is an earlier length of `logs`."""
        return self.logs[mark:]

    def execute(self, *command: str) -> str:
        """Run a command in the container."""
        return docker("exec", self.id, *command)

    def members(self) -> dict[str, str]:
        """Return each member's status by name, according to the container's agent."""
        report = json.loads(self.execute("gossip", "members", "-format=json"))
        return {member["name"]: member["status"] for member in report["members"]}

    def wait_for_watching_check(self) -> None:
        """Wait until one health check of our images keeps running, so that Docker starts no other check.

        Call this method before ``docker pause``. If runc is frozen while it starts a check, unpausing hangs.
        """

        def is_watching() -> bool:
            before = self.inspect()["ExecIDs"]
            time.sleep(2 * HEALTH_CHECK_INTERVAL + 1)
            return bool(before) and self.inspect()["ExecIDs"] == before

        eventually(is_watching, what="one check keeps running")

    def stop(self, grace: int = 10) -> float:
        """Stop the container with ``docker stop``, and return how many seconds that took."""
        began = time.monotonic()
        docker("stop", "-t", str(grace), self.id)
        return time.monotonic() - began

    def kill(self) -> None:
        """Send SIGKILL to the init process, which kills all processes in the container."""
        docker("kill", "-s", "KILL", self.id)


class ComposeSite:
    """A Compose project with the services in `files`. It is removed when the `with` block exits."""

    def __init__(self, name: str, images: Images, files: Sequence[str] = ("compose.yaml",)) -> None:
        self.name = name
        self._compose = compose_command()
        self._files = [part for file in files for part in ("-f", file)]
        # Used if the network publishes ports. The ports are fixed, not 0, so that they survive a load
        # balancer restart.
        self.environment = images.environment | {
            "HTTP_PORT": str(free_port_on("127.0.0.1")),
            "HTTP_PORT_2": str(free_port_on("127.0.0.1")),
        }

    @property
    def network(self) -> str:
        """The name of the project's network."""
        return f"{self.name}_default"

    def __enter__(self) -> "ComposeSite":
        self.remove()
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._show_logs()
        finally:
            self.remove()

    def _show_logs(self) -> None:
        """Write the end of each container's log to standard output, which pytest shows for a failed test."""
        label = f"label={PROJECT_LABEL}={self.name}"
        for row in docker("ps", "-a", "--filter", label, "--format", "{{.ID}} {{.Names}}").splitlines():
            identity, name = row.split()
            last_lines = Container(identity).logs.splitlines()[-SHOWN_LOG_LINES:]
            sys.stdout.write("\n".join([f"--- log of {name}", *last_lines, ""]))

    def compose(self, *arguments: str, timeout: float = 120.0) -> str:
        """Run Compose on this project."""
        command = [*self._compose, "-p", self.name, *self._files, *arguments]
        return run(command, env=self.environment, timeout=timeout)

    def up(self, **scale: int) -> float:
        """Scale each service to the given number of containers, and return how many seconds that took."""
        began = time.monotonic()
        scales = [part for name, count in scale.items() for part in ("--scale", f"{name}={count}")]
        self.compose("up", "-d", "--no-build", *scales)
        return time.monotonic() - began

    def use_plugin(self, docker_config: str) -> None:
        """Use the Compose plugin in the directory `docker_config`, from the fixture `compose_v2`."""
        self._compose = ("docker", "compose")
        self.environment["DOCKER_CONFIG"] = docker_config

    @property
    def script_environment(self) -> dict[str, str]:
        """The variables with which a script's Compose commands apply to this project."""
        files = ":".join(self._files[1::2])
        return self.environment | {"COMPOSE_FILE": files, "COMPOSE_PROJECT_NAME": self.name}

    def update(self, service: str, *flags: str) -> None:
        """Replace a service's containers using deploy/compose/update."""
        run(["deploy/compose/update", service, *flags], env=self.script_environment, timeout=300)

    def start_stopped(self) -> None:
        """Start the containers that were stopped or killed."""
        label = f"label={PROJECT_LABEL}={self.name}"
        if stopped := docker("ps", "-aq", "--filter", label, "--filter", "status=exited").split():
            docker("start", *stopped)

    def containers(self, service: str) -> list[Container]:
        """Return the running containers of a service."""
        filters = (f"label={PROJECT_LABEL}={self.name}", f"label=com.docker.compose.service={service}")
        found = docker("ps", "-q", *(part for text in filters for part in ("--filter", text)))
        return [Container(identity) for identity in found.split()]

    def container(self, service: str) -> Container:
        """Return the only container of a service."""
        (one,) = self.containers(service)
        return one

    def address(self, service: str = "haproxy", port: int = 8080) -> Address:
        """Return a service's address from this machine: on loopback, or in the project's network."""
        container = self.container(service)
        if published := docker("port", container.id):
            return "127.0.0.1", int(published.splitlines()[0].rpartition(":")[2])
        return container.address, port

    def remove(self) -> None:
        """Remove every container, network and volume that carries this project's label."""
        chosen = ("-q", "--filter", f"label={PROJECT_LABEL}={self.name}")
        if containers := docker("ps", "-a", *chosen).split():
            docker("rm", "-f", "-v", *containers)
        if networks := docker("network", "ls", *chosen).split():
            docker("network", "rm", *networks)
        if volumes := docker("volume", "ls", *chosen).split():
            docker("volume", "rm", *volumes)
        for image in docker("images", "--format={{.Repository}}", f"{self.name}-*").split():
            with suppress(EngineError):  # another site may run the same image from the build cache
                docker("rmi", "--no-prune", image)  # Compose has built it under the project's name


@contextmanager
def internal_network(name: str) -> Iterator[str]:
    """Create an internal network without an outside route, and yield its name."""
    docker("network", "create", "--internal", "--label", f"{PROJECT_LABEL}={name}", name)
    try:
        yield name
    finally:
        docker("network", "rm", name)


class Standalone:
    """Standalone containers of one image in one network, started with ``docker run``."""

    def __init__(self, name: str, image: str, network: str) -> None:
        self._name = name
        self._image = image
        self._network = network

    @contextmanager
    def start(self, *command: str, options: Sequence[str] = ()) -> Iterator[Container]:
        """Start a hardened container, and remove it when the ``with`` block exits."""
        place = ("--label", f"{PROJECT_LABEL}={self._name}", "--network", self._network)
        hardened = (
            "--read-only",
            "--tmpfs",
            "/run",
            "--cap-drop",
            "ALL",
            "--security-opt",
            "no-new-privileges",
        )
        container = Container(docker("run", "-d", *place, *hardened, *options, self._image, *command))
        try:
            yield container
        finally:
            docker("rm", "-f", "-v", container.id)
