"""Finds out whether an agent could open its sockets and files, without starting one."""

from collections.abc import Container
from contextlib import closing
from pathlib import Path

from gossip.agent.config.endpoint import HTTP_PORT, Endpoint, parse_listener
from gossip.agent.config.settings import AgentConfig
from gossip.agent.ipc.listener import open_tcp_listener
from gossip.agent.node.interfaces import (
    UNSPECIFIED,
    address_of_interface,
    check_interface,
    interface_addresses,
)
from gossip.agent.node.resolve import resolve
from gossip.agent.node.transport import open_transport
from gossip.errors import ConfigError, StartError


def listeners_of(config: AgentConfig) -> dict[str, Endpoint]:
    """Return the network addresses on which the agent listens, by the name of their setting."""
    http = parse_listener(config.http, HTTP_PORT) if config.http else None
    found = {"bind": config.bind_endpoint, "rpc_addr": config.rpc_endpoint, "http": http}
    return {key: endpoint for key, endpoint in found.items() if isinstance(endpoint, Endpoint)}


async def try_start(config: AgentConfig, skipped_ports: Container[int]) -> None:
    """Bind each of the agent's addresses briefly, and look for the directories of its files.

    Of an address with one of the `skipped_ports`, only the host is tried.

    Raises:
        ConfigError, StartError: the agent would not start.
    """
    for key, endpoint in listeners_of(config).items():
        port = 0 if endpoint.port in skipped_ports else endpoint.port
        if key == "bind":
            open_transport(await _gossip_host(config), port).close()
            continue
        flag = f"--{key.replace('_', '-')}"
        with closing(await open_tcp_listener(Endpoint(endpoint.host, port), key.removesuffix("_addr"), flag)):
            pass
    if (advertise := config.advertise_endpoint) and await _lookup("advertise", advertise.host) in UNSPECIFIED:
        raise ConfigError(f"cannot advertise {advertise.host}: peers could not reach it (see --advertise)")
    _check_directories(config)


def _check_directories(config: AgentConfig) -> None:
    rpc_socket = config.rpc_endpoint if isinstance(config.rpc_endpoint, Path) else ""
    paths = {"rpc_addr": rpc_socket, "control": config.control, "snapshot_path": config.snapshot_path}
    for key, path in paths.items():
        if path and not Path(path).parent.is_dir():
            raise ConfigError(f"{key} {path}: create the directory {Path(path).parent}")


async def _gossip_host(config: AgentConfig) -> str:
    host = await _lookup("bind", config.bind_endpoint.host)
    if not config.interface:
        return host
    check_interface(config.interface)
    return address_of_interface(interface_addresses(), config.interface, host)


async def _lookup(key: str, host: str) -> str:
    try:
        return (await resolve(host, 0))[0].host
    except OSError as error:
        raise StartError(f"cannot use {key} address {host}: {error}") from None
