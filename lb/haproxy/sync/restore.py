"""Restores the server list from the existing haproxy.cfg at startup.

This keeps a restart from removing servers before gossip has converged. A generated file whose digest matches
is trusted. For an edited or truncated file, the last known good file is used instead. A file that gossip-lb
never wrote to provides no servers.

On a full disk, new servers reach only the worker. They are restored from the worker, because nothing would
remove them otherwise.
"""

from collections.abc import Iterable
from contextlib import suppress

import trio
from msgspec import Struct

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.show_servers import AdminState, admin_state, parse_table
from lb.haproxy.backend.traits import is_managed
from lb.haproxy.config.managed_block import extract_managed_lines, has_managed_block
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.parser import WAIT_NAME, ServerAddress
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.policy.plan import PlanConfig, Registration, ServerKey
from lb.policy.validation import is_server_name, server_id

WORKER_TIMEOUT = 2.0
"""Seconds for which a hung worker may delay the start."""


class RestoredServers(Struct, frozen=True):
    """The servers restored from the existing haproxy.cfg, and the origin of that file."""

    origin: FileOrigin
    claims: tuple[Registration, ...] = ()


def restore_servers(file: ConfigFile, config: PlanConfig) -> RestoredServers:
    """Return the servers in the existing haproxy.cfg.

    Servers in backends that are no longer in `config` are skipped. Servers with reserved names are skipped
    too, because they belong to the template and not to members.

    Raises:
        SwapError: a file cannot be read.
    """
    found = read_from_disk(file)
    source = found.server_source
    return RestoredServers(found.origin, () if source is None else listed_registrations(source, config))


async def with_unlisted_servers(
    restored: RestoredServers, haproxy: HAProxy, config: PlanConfig
) -> RestoredServers:
    """Return `restored` with the servers that a previous run has added to the worker, but not to any file.

    Such a server has the ID that gossip-lb derives from its name. A removed server is not ready.
    """
    with trio.move_on_after(WORKER_TIMEOUT), suppress(HAProxyError):
        table = await trio.to_thread.run_sync(parse_table, await haproxy.runtime.servers_table())
        added = (
            (server, int(row["srv_uweight"]))
            for server, row in table.items()
            if row["srv_id"] == str(server_id(server.name.server))
            if admin_state(int(row["srv_admin_state"])) is AdminState.READY
        )
        listed = {each.key for each in restored.claims}
        unlisted = (each for each in _registrations(added, config) if each.key not in listed)
        return RestoredServers(restored.origin, (*restored.claims, *unlisted))
    return restored


def listed_registrations(content: bytes, config: PlanConfig) -> tuple[Registration, ...]:
    """Return the managed servers in `content` as registrations. Member names come from server names.

    The servers of a backend that is no longer configured are skipped, unless the backend was renamed.
    """
    managed = parse_config(extract_managed_lines(content) if has_managed_block(content) else content)
    servers = ((line.address, line.weight) for line in managed.servers.values())
    return _registrations(servers, config, _former_name(managed, config))


def _registrations(
    servers: Iterable[tuple[ServerAddress, int]], config: PlanConfig, old_name: str | None = None
) -> tuple[Registration, ...]:
    """Convert `servers`, each with its weight. Those of the backend `old_name` go to the only backend."""
    registrations: dict[ServerKey, Registration] = {}
    for server, weight in servers:
        name = server.name
        member, _, instance = name.server.partition(":")
        # A server with an instance belongs to a service, and a service names its backend itself.
        backend = config.backends[0] if name.backend == old_name and not instance else name.backend
        is_eligible = backend in config.backends and name.server not in config.reserved_names
        if is_eligible and is_server_name(name.server) and server.host is not None and server.port:
            registration = Registration(backend, member, server.host, server.port, weight, instance)
            registrations[registration.key] = registration
    return tuple(registrations.values())


def _former_name(managed: ParsedConfig, config: PlanConfig) -> str | None:
    """Return the name that the only backend had in `managed`, or None if a rename is not certain.

    With several backends before or after, a backend that is missing may have been removed. Its servers run
    another application, and must not get the requests of the remaining backend.
    """
    backends = (each for each in managed.sections if each.keyword == "backend" and each.name != WAIT_NAME)
    names = [each.name for each in backends if is_managed(each)]
    is_only_backend = len(names) == len(config.backends) == 1 and config.backend_tag is None
    return (names[0] or None) if is_only_backend else None
