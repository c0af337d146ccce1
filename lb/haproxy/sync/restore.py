"""Restores the server list from the existing haproxy.cfg at startup.

This keeps a restart from removing servers before gossip has converged. A generated file whose digest matches
is trusted. For an edited or truncated file, the last known good file is used instead. A file that gossip-lb
never wrote to provides no servers.
"""

from msgspec import Struct

from lb.haproxy.backend.traits import is_managed
from lb.haproxy.config.managed_block import extract_managed_lines, has_managed_block
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.policy.plan import PlanConfig, Registration, ServerKey
from lb.policy.validation import is_server_name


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


def listed_registrations(content: bytes, config: PlanConfig) -> tuple[Registration, ...]:
    """Return the managed servers in `content` as registrations. Member names come from server names.

    The servers of a backend that is no longer configured are skipped, unless the backend was renamed.
    """
    managed = parse_config(extract_managed_lines(content) if has_managed_block(content) else content)
    old_name = _former_name(managed, config)
    registrations: dict[ServerKey, Registration] = {}
    for name, line in managed.servers.items():
        server = line.address
        member, _, instance = name.server.partition(":")
        # A server with an instance belongs to a service, and a service names its backend itself.
        backend = config.backends[0] if name.backend == old_name and not instance else name.backend
        is_eligible = backend in config.backends and name.server not in config.reserved_names
        if is_eligible and is_server_name(name.server) and server.host is not None and server.port:
            registration = Registration(backend, member, server.host, server.port, line.weight, instance)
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
