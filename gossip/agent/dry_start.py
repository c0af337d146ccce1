"""Finds out whether an agent could open its sockets and files, without starting one.

The warnings about the agent's addresses are logged as at a start.
"""

import os
from collections.abc import Container
from contextlib import closing
from pathlib import Path

import trio

from gossip.agent.config.settings import AgentConfig
from gossip.agent.node.transport import open_transport
from gossip.agent.startup import advertised_address, bind_host, check_private_address
from gossip.agent.tasks.startup_join import warn_about_addresses
from gossip.errors import ConfigError, GossipError
from gossip.serving.endpoint import HTTP_PORT, Endpoint, parse_listener
from gossip.serving.listener import open_tcp_listener
from gossip.settings.locations import SETTINGS_DIR
from gossip.settings.merge import Merged
from gossip.wire.address import Address

_UNIT_DIRECTORIES = (Path("/run/gossip-lb"), Path("/var/lib/gossip-lb"))
"""systemd creates these directories when it starts the unit."""


def listeners_of(config: AgentConfig) -> dict[str, Endpoint]:
    """Return the network addresses on which the agent listens, by the name of their setting."""
    http = parse_listener(config.http, HTTP_PORT) if config.http else None
    found = {"bind": config.bind_endpoint, "rpc_addr": config.rpc_endpoint, "http": http}
    return {key: endpoint for key, endpoint in found.items() if isinstance(endpoint, Endpoint)}


def why_agent_cannot_start(merged: Merged[AgentConfig], own_ports: Container[int] | None) -> str:
    """Bind each of the agent's addresses briefly, and look for its directories. Return the error, or "".

    `own_ports` are the ports of the agent that is running now, or None if no agent is running.
    """
    config, origins = merged
    if own_ports is None and SETTINGS_DIR not in os.environ:
        # Outside the service, the flags of the real start may replace the default ports.
        own_ports = [each.port for key, each in listeners_of(config).items() if key not in origins]
    try:
        trio.run(_try_start, config, own_ports or ())
    except GossipError as error:
        return str(error)
    return ""


async def _try_start(config: AgentConfig, skipped_ports: Container[int]) -> None:
    for key, endpoint in listeners_of(config).items():
        port = 0 if endpoint.port in skipped_ports else endpoint.port
        if key == "bind":
            await _try_gossip(config, port)
            continue
        flag = f"--{key.replace('_', '-')}"
        with closing(await open_tcp_listener(Endpoint(endpoint.host, port), key.removesuffix("_addr"), flag)):
            pass
    _check_directories(config)


async def _try_gossip(config: AgentConfig, port: int) -> None:
    with closing(open_transport(await bind_host(config), port)) as transport:
        advertised = await advertised_address(config, transport)
    # The sockets may have had another port than those of a real start.
    bound = Address(transport.address.host, config.bind_endpoint.port)
    if advertised.port == transport.address.port:
        advertised = Address(advertised.host, bound.port)
    is_encrypted = bool(config.secret_key or config.keyring_file)
    if not is_encrypted and not config.allows_public_peers:
        check_private_address(config, transport, advertised)
    warn_about_addresses(config, bound, advertised, config.rpc_addr, is_encrypted=is_encrypted)


def _check_directories(config: AgentConfig) -> None:
    rpc_socket = config.rpc_endpoint if isinstance(config.rpc_endpoint, Path) else ""
    paths = {"rpc_addr": rpc_socket, "control": config.control, "snapshot_path": config.snapshot_path}
    for key, path in paths.items():
        directory = Path(path).parent
        if directory not in _UNIT_DIRECTORIES and not directory.is_dir():
            raise ConfigError(f"{key} {path}: create the directory {directory}")
