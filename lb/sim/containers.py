"""Simulated container hosts: one agent advertises several containers, which outlive that agent.

A container is published on a port of its host. The container engine gives a free port to the next container,
whichever service that container runs.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from gossip.serf.tags import SERVICE
from lb.sim.roles import UNLABELLED

if TYPE_CHECKING:
    from gossip.sim.host import Host
    from lb.sim.servers import Servers


def start_container(servers: Servers, host: Host, port: int, service: str) -> None:
    """Start a container of `service` on `port`, replacing any container that has the port."""
    servers.stop(host, port)
    servers.listen(host, port, service)
    _advertise(servers, host)


def stop_container(servers: Servers, host: Host, port: int) -> None:
    """Stop the container on `port`, if there is one."""
    servers.stop(host, port)
    _advertise(servers, host)


def _advertise(servers: Servers, host: Host) -> None:
    """Make the tags of `host` list its labelled containers, as ``gossip agent --docker`` does."""
    ports: dict[str, list[str]] = defaultdict(list)
    for port, process in sorted(servers.ports_of(host).items()):
        if process.backend != UNLABELLED:
            ports[SERVICE + process.backend].append(f":{port}")
    tags = {tag: value for tag, value in host.tags.items() if not tag.startswith(SERVICE)}
    servers.set_tags(host, tags | {tag: " ".join(values) for tag, values in ports.items()})
