"""Finds the targets of a command among a member's tags, and the endpoints at which they listen."""

from collections.abc import Iterable, Mapping, Sequence

from gossip.drain.holds import ROLE_PREFIX, Target, advertised
from gossip.drain.protocol import BALANCER
from gossip.errors import ConfigError
from gossip.serf.tags import SERVICE, split_service_address
from gossip.text.host_port import parse_port

PORT_TAG = "port"
Endpoint = tuple[str, int]


def parse_target(text: str) -> Target:
    """Return the target for a ``--service`` value: ``NAME``, ``NAME=PORT`` or ``NAME=HOST:PORT``.

    Raises:
        ConfigError: `text` has none of these forms.
    """
    service, equals, endpoint = text.partition("=")
    is_name = service and text.isprintable() and " " not in text and not service.startswith(ROLE_PREFIX)
    if not is_name or (equals and _endpoint(endpoint, "any") is None):
        raise ConfigError(
            f"--service {text[:70]!r}: write NAME, or NAME=PORT for one instance of the service"
        )
    return Target(service, endpoint)


def service_names(tags: Mapping[str, str]) -> list[str]:
    """Return the sorted names of a member's services, including the drained services."""
    return [tag.removeprefix(SERVICE) for tag in sorted(advertised(tags)) if tag.startswith(SERVICE)]


def all_targets(tags: Mapping[str, str], role_tag: str) -> tuple[Target, ...]:
    """Return a target for each service of a member, and for the server that its role tag stands for."""
    services = [Target(name) for name in service_names(tags)]
    has_role = advertised(tags).get(role_tag, BALANCER) != BALANCER
    return (*services, Target(ROLE_PREFIX + role_tag)) if has_role else tuple(services)


def choose_targets(
    tags: Mapping[str, str], host: str, named: Sequence[Target], role_tag: str
) -> dict[Target, Target]:
    """Return the member's target for each of the `named` ones, or all its targets if none is named.

    A name without a service tag stands for the member's role, if it has one. Only a load balancer knows which
    backend a role belongs to, so the caller must verify such a name.

    Raises:
        ConfigError: the member has no such service or instance, or no service at all.
    """
    own = all_targets(tags, role_tag)
    if not own and not named:
        raise ConfigError(
            "this agent advertises no service: give it '--service NAME=PORT', or the tags role and port"
        )
    chosen = {target: target for target in named or own}
    for target in named:
        if Target(target.service) not in own:
            if not own or not own[-1].is_role:
                raise no_such_service(target, own)
            chosen[target] = own[-1]
        elif target.endpoint and not endpoints(tags, host, [target]):
            instances = advertised(tags)[target.tag] or "no instances"
            raise ConfigError(
                f"service {target.service} has no instance {target.endpoint}: it has {instances}"
            )
    return chosen


def no_such_service(target: Target, known: Iterable[object]) -> ConfigError:
    """Return the error for a service that is not among the member's `known` services."""
    names = ", ".join(map(str, known)) or "no services"
    hint = "To drain a member by its name, run 'gossip-lb drain NAME' on a load balancer"
    return ConfigError(f"this agent has no service {target.service!r}: it has {names}. {hint}")


def endpoints(tags: Mapping[str, str], host: str, targets: Iterable[Target]) -> list[Endpoint]:
    """Return where `targets` listen, as far as the tags tell. `host` is the address of the member's agent."""
    present = advertised(tags)
    return [
        endpoint
        for target in targets
        for text in present.get(PORT_TAG if target.is_role else target.tag, "").split()
        if (endpoint := _endpoint(text, host)) is not None and listens_at(target, endpoint)
    ]


def listens_at(target: Target, endpoint: Endpoint) -> bool:
    """Return whether `target` includes the instance of its service that listens at `endpoint`."""
    return not target.endpoint or _endpoint(target.endpoint, endpoint[0]) == endpoint


def _endpoint(text: str, default_host: str) -> Endpoint | None:
    host, port = split_service_address(text, default_host)
    number = parse_port(port)
    return (host or default_host, number) if number else None
