"""The inheritance of an earlier life: the file on disk shows which servers there were.

A file of ours (with the digest that it states) is trusted. One that was edited or truncated is replaced by
the last known good one. A file that was never ours is refused, unless a take-over was requested: then it
stays until there is a replacement.
"""

from msgspec import Struct

from lb.haproxy.config.managed_block import has_marks, only_marked
from lb.haproxy.config.parser import configured_servers, sections, weights
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOrigin, read_from_disk
from lb.policy.plan import PlanConfig, Registration, ServerKey
from lb.policy.validation import is_server_name


class RestoredServers(Struct, frozen=True):
    """The servers of the old file, and its origin."""

    origin: FileOrigin
    claims: tuple[Registration, ...] = ()


def restore_servers(file: ConfigFile, config: PlanConfig) -> RestoredServers:
    """Read the existing file; servers of backends that are not in `config` any more are left out.

    So are servers with reserved names: they belong to the template, not to members.

    Raises:
        SwapError: a file cannot be read.
    """
    found = read_from_disk(file)
    source = found.with_servers
    return RestoredServers(found.origin, () if source is None else listed_registrations(source, config))


def listed_registrations(content: bytes, config: PlanConfig) -> tuple[Registration, ...]:
    """Return the servers of a file as claims; each member has the name of its server.

    The servers of a backend that is no longer configured are left out, unless the backend was renamed.
    """
    ours = only_marked(content) if has_marks(content) else content
    weight_of = weights(ours)
    old_name = _former_name(ours, config)
    claims: dict[ServerKey, Registration] = {}
    for place in configured_servers(ours):
        name = place.name
        member, _, instance = name.server.partition(":")
        # A server with an instance belongs to a service, and a service names its backend itself.
        backend = config.backends[0] if name.backend == old_name and not instance else name.backend
        is_eligible = backend in config.backends and name.server not in config.reserved_names
        if is_eligible and is_server_name(name.server) and place.host is not None and place.port:
            claim = Registration(backend, member, place.host, place.port, weight_of[name], instance)
            claims[claim.key] = claim
    return tuple(claims.values())


def _former_name(content: bytes, config: PlanConfig) -> str | None:
    """Return the name that the only backend had in `content`, or None if a rename is not certain.

    With several backends before or after, a backend that is missing may have been removed. Its servers run
    another application, and must not get the requests of the remaining backend.
    """
    names = [section.name for section in sections(content) if section.keyword == "backend" and section.lines]
    is_only_backend = len(names) == len(config.backends) == 1 and config.backend_tag is None
    return (names[0] or None) if is_only_backend else None
