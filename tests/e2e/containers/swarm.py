"""Turns the Docker daemon into a single-node swarm for the duration of a test."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import yaml

from tests.e2e.containers.engine import ROOT, Container, EngineError, Images, docker, internal_network, run
from tests.support.waiting import eventually

STACK = ROOT / "deploy" / "swarm" / "stack.yaml"
GATEWAYS = "docker_gwbridge"
"""A network that Docker creates for a swarm and does not remove afterwards."""


def state() -> str:
    """Return the daemon's swarm state, which is "inactive" outside a swarm."""
    return docker("info", "-f", "{{.Swarm.LocalNodeState}}")


@contextmanager
def swarm(name: str) -> Iterator[str]:
    """Create a swarm and yield its address. It listens in a new network, where this machine has no agent."""
    had_gateways = has_gateways()
    with internal_network(name):
        address = json.loads(docker("network", "inspect", name))[0]["IPAM"]["Config"][0]["Gateway"]
        docker("swarm", "init", "--advertise-addr", address, "--listen-addr", f"{address}:2377")
        try:
            # The stack does not need this network, and it would prevent the removal of the gateway network.
            eventually(
                lambda: run(["sh", "-c", "echo y | docker network rm ingress"]), what="there is no ingress"
            )
            yield address
        finally:
            docker("swarm", "leave", "--force")
            if not had_gateways:
                eventually(remove_gateway_network, what="the swarm's gateway network is gone")


def has_gateways() -> bool:
    """Return whether the gateway network between the swarm's tasks and this machine exists."""
    return GATEWAYS in docker("network", "ls", "--format", "{{.Name}}").split()


def remove_gateway_network() -> bool:
    """Remove the gateway network if it still exists, and return whether it is gone."""
    with suppress(EngineError):
        docker("network", "rm", GATEWAYS)
    return not has_gateways()


def image_id(name: str) -> str:
    """Return Docker's ID for an image."""
    return docker("image", "inspect", "-f", "{{.Id}}", name)


class Stack:
    """The stack from deploy/swarm, on an internal network and without published ports."""

    def __init__(self, name: str, images: Images, web: int) -> None:
        self.name = name
        self.network = f"{name}_gossip"
        self.nodes = self.manager = ""  # the nodes' network, and the first node's address in it
        self._images = images
        self._file = self._adapted(web)

    def _adapted(self, web: int) -> dict[str, Any]:
        file = yaml.safe_load(STACK.read_text())
        del file["services"]["haproxy"]["ports"]
        file["services"]["web"]["deploy"]["replicas"] = web
        # Between two nodes, encryption needs ESP, which not every kernel has.
        file["networks"]["gossip"] = {"driver": "overlay", "internal": True, "attachable": True}
        # Attach the web servers to a second network without a load balancer. Its interface may be listed
        # first.
        file["networks"]["another"] = {"driver": "overlay", "internal": True}
        file["services"]["web"]["networks"] = {**file["services"]["web"]["networks"], "another": None}
        return file

    def deploy(self) -> None:
        """Deploy the stack as its header comment says. Image IDs avoid a registry lookup."""
        images = {
            f"{service.upper()}_IMAGE": image_id(f"{self._images.prefix}-{service}")
            for service in ("web", "haproxy")
        }
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            yaml.safe_dump(self._file, file)
            file.flush()
            command = ("docker", "stack", "deploy", "--resolve-image", "never", "-c", file.name, self.name)
            run(command, env=images)

    def containers(self, service: str) -> list[Container]:
        """Return the running containers of a service."""
        label = f"label=com.docker.swarm.service.name={self.name}_{service}"
        return [Container(identity) for identity in docker("ps", "-q", "--filter", label).split()]

    def remove(self) -> None:
        """Remove the stack and wait until its containers are gone."""
        eventually(self._is_taken_down, what="the stack is gone")
        eventually(
            lambda: not self.containers("web") + self.containers("haproxy"), what="its containers are gone"
        )
        volume = f"{self.name}_haproxy"
        eventually(lambda: docker("volume", "rm", "-f", volume), what="its volume is gone")

    def _is_taken_down(self) -> bool:
        """Try to remove the stack. Docker refuses while a stopping task still uses a network."""
        docker("stack", "rm", self.name)
        return True


@contextmanager
def stack(name: str, images: Images, key: Path, *, web: int) -> Iterator[Stack]:
    """Deploy the stack from deploy/swarm into a new swarm."""
    nodes = f"{name}-nodes"
    with swarm(nodes) as manager:
        docker("secret", "create", "gossip_key", str(key))
        docker("node", "update", "--label-add", "balancer=true", docker("node", "ls", "-q"))
        made = Stack(name, images, web)
        made.nodes, made.manager = nodes, manager
        try:
            made.deploy()
            yield made
        finally:
            made.remove()
