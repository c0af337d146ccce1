"""This engine as a swarm of one node, for as long as a test needs it."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import yaml

from tests.e2e.containers.engine import ROOT, Container, EngineError, Images, docker, island, run
from tests.support.waiting import eventually

STACK = ROOT / "deploy" / "swarm" / "stack.yaml"
GATEWAYS = "docker_gwbridge"
"""A network that the engine makes for a swarm, and leaves behind."""


def state() -> str:
    """Return whether the engine is in a swarm: "inactive" if it is not."""
    return docker("info", "-f", "{{.Swarm.LocalNodeState}}")


@contextmanager
def swarm(name: str) -> Iterator[str]:
    """Be a swarm that listens in a network of its own, where this machine has no agent; yield the address."""
    had_gateways = has_gateways()
    with island(name):
        address = json.loads(docker("network", "inspect", name))[0]["IPAM"]["Config"][0]["Gateway"]
        docker("swarm", "init", "--advertise-addr", address, "--listen-addr", f"{address}:2377")
        try:
            # The stack does not need it, and it would keep the gateways' network from being removed.
            eventually(
                lambda: run(["sh", "-c", "echo y | docker network rm ingress"]), what="there is no ingress"
            )
            yield address
        finally:
            docker("swarm", "leave", "--force")
            if not had_gateways:
                eventually(have_gateways_gone, what="the swarm's gateway network is gone")


def has_gateways() -> bool:
    """Whether the network between a swarm's tasks and this machine is there."""
    return GATEWAYS in docker("network", "ls", "--format", "{{.Name}}").split()


def have_gateways_gone() -> bool:
    """Remove that network, unless the engine did; tell whether it is gone."""
    with suppress(EngineError):
        docker("network", "rm", GATEWAYS)
    return not has_gateways()


def image_id(name: str) -> str:
    """Return the id by which the engine knows an image."""
    return docker("image", "inspect", "-f", "{{.Id}}", name)


class Stack:
    """The shipped stack, on a network that leads nowhere else and without a port of this machine."""

    def __init__(self, name: str, images: Images, web: int) -> None:
        self.name = name
        self.network = f"{name}_gossip"
        self.nodes = self.manager = ""  # the network of the nodes, and the first one's address there
        self._images = images
        self._file = self._adapted(web)

    def _adapted(self, web: int) -> dict[str, Any]:
        file = yaml.safe_load(STACK.read_text())
        del file["services"]["haproxy"]["ports"]
        file["services"]["web"]["deploy"]["replicas"] = web
        # Between two nodes, encryption needs ESP, which not every kernel has.
        file["networks"]["gossip"] = {"driver": "overlay", "internal": True, "attachable": True}
        # The web servers are in one more network, whose interface may come first; it leads to no balancer.
        file["networks"]["another"] = {"driver": "overlay", "internal": True}
        file["services"]["web"]["networks"] = {**file["services"]["web"]["networks"], "another": None}
        return file

    def deploy(self) -> None:
        """Start it, as its first lines say; images go by their ids, which no registry is asked for."""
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
        """Remove it and wait until its containers are gone."""
        eventually(self._is_taken_down, what="the stack is gone")
        eventually(
            lambda: not self.containers("web") + self.containers("haproxy"), what="its containers are gone"
        )
        volume = f"{self.name}_haproxy"
        eventually(lambda: docker("volume", "rm", "-f", volume), what="its volume is gone")

    def _is_taken_down(self) -> bool:
        """Ask for its removal, which the engine refuses while an ending task still uses a network."""
        docker("stack", "rm", self.name)
        return True


@contextmanager
def stack(name: str, images: Images, key: Path, *, web: int) -> Iterator[Stack]:
    """Deploy the shipped stack into a swarm of its own."""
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
