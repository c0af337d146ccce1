"""Turn a container's labels and network settings into the addresses of its services. No I/O."""

from collections.abc import Mapping
from datetime import datetime
from ipaddress import ip_address
from types import MappingProxyType
from typing import NamedTuple

from gossip.agent.config.service_spec import parse_label
from gossip.agent.docker.models import (
    COMPOSE_NETWORK_LABEL,
    COMPOSE_ONE_OFF_LABEL,
    COMPOSE_PROJECT_LABEL,
    NETWORK_LABEL,
    SERVICE_LABEL,
    WEIGHT_LABEL,
    Binding,
    Details,
)
from gossip.drain.weights import Weight, parse_weight
from gossip.settings.lenient import bare
from gossip.text.host_port import host_port, parse_port

WILDCARD_HOSTS = ("", "0.0.0.0", "::")  # noqa: S104 - compared, not listened on
MAX_QUOTED_LENGTH = 100
"""Characters of a label that an error message quotes."""


class LabelError(Exception):
    """A container's labels do not lead to a usable address. The text says why, and what to change."""


class UnknownNetworkError(LabelError):
    """The container is not attached to a network of the requested name."""


class ServiceEndpoint(NamedTuple):
    """One address of a service: ``IP:PORT``, or ``:PORT`` for a port of the agent's host."""

    service: str
    address: str


def is_one_off(container: Details) -> bool:
    """Return whether ``docker compose run`` made the container, which gives it the service's labels."""
    return container.labels.get(COMPOSE_ONE_OFF_LABEL, "").lower() == "true"


def label_weight(container: Details) -> Weight | None:
    """Return the weight in a container's label ``gossip.weight``, or None if it is missing or empty.

    Raises:
        LabelError: the label is not a weight.
    """
    text = bare(container.labels.get(WEIGHT_LABEL, ""))
    try:
        return parse_weight(text) if text else None
    except ValueError as error:
        raise LabelError(f"{WEIGHT_LABEL} is {text[:MAX_QUOTED_LENGTH]!r}: {error}") from None


def endpoints(
    container: Details,
    network_owner: Details,
    *,
    agent_host: str,
    default_network: str = "",
    network_labels: Mapping[str, Mapping[str, str]] = MappingProxyType({}),
) -> frozenset[ServiceEndpoint]:
    """Return the endpoints of the services in a container's label ``gossip.service``.

    Args:
        container: the labelled container.
        network_owner: X for a container with ``--network container:X``, otherwise `container` itself.
        agent_host: the IP address that the agent advertises.
        default_network: the network for a container without the label ``gossip.network``. If the label is
            empty, or both are missing, published ports are used.
        network_labels: the labels of the container's networks by name, to find one that Compose renamed.

    Raises:
        LabelError: the labels are invalid or do not match the container.
    """
    try:
        services = parse_label(container.labels.get(SERVICE_LABEL, ""))
    except ValueError as error:
        raise LabelError(str(error)) from None
    _check_shared_network(container, network_owner)
    uses_host_network = network_owner.host_config.network_mode == "host"
    ip = _container_ip(container, network_owner, "" if uses_host_network else default_network, network_labels)
    exposed = _exposed_ports(container) or _exposed_ports(network_owner)
    found = set()
    for name, port in services:
        if ip or uses_host_network:
            address = host_port(ip, port or _only_port(name, exposed))
        else:
            published = _published_ports(network_owner)
            if not published and not port:
                raise _not_published("no port is published")
            inner_port = port or _only_port(name, exposed & published.keys() or set(published))
            address = _published_address(inner_port, published.get(inner_port, []), agent_host)
        found.add(ServiceEndpoint(name, address))
    return frozenset(found)


def _check_shared_network(container: Details, owner: Details) -> None:
    """Raise LabelError if the container shares a network namespace that no longer has an address."""
    if owner.id == container.id:
        return
    shares = f"the container shares the network of {owner.name.removeprefix('/') or owner.id[:12]}"
    if not owner.is_running:
        raise LabelError(f"{shares}, which is not running")
    # Docker leaves the container in the namespace of the owner's previous run. Podman can keep a namespace
    # across restarts; unlike Docker, it reports the shared networks and ports as the container's own.
    reports_network = container.network_settings.networks or container.network_settings.ports
    if not reports_network and owner.host_config.network_mode != "host" and _started_later(owner, container):
        raise LabelError(f"{shares}, which has restarted: restart this container as well")


def _started_later(first: Details, second: Details) -> bool:
    try:
        return datetime.fromisoformat(first.state.started_at) > datetime.fromisoformat(
            second.state.started_at
        )
    except ValueError:
        return False


def _container_ip(
    container: Details, owner: Details, default_network: str, network_labels: Mapping[str, Mapping[str, str]]
) -> str:
    """Return the container's IP address in the requested network, or "" if no network is requested."""
    label = container.labels.get(NETWORK_LABEL)
    requested = default_network if label is None else bare(label)
    if not requested:
        return ""
    names = [requested]
    if label is not None and (project := container.labels.get(COMPOSE_PROJECT_LABEL)):
        names.append(f"{project}_{requested}")
        names += (
            name for name, found in network_labels.items() if found.get(COMPOSE_NETWORK_LABEL) == requested
        )
    networks = owner.network_settings.networks or {}
    for name in names:
        if name in networks and (ip := networks[name].ipv4 or networks[name].ipv6):
            return ip
    raise UnknownNetworkError(
        f"the container has no address in the network {requested[:MAX_QUOTED_LENGTH]!r}; "
        f"its networks are: {', '.join(sorted(networks)) or 'none'}"
    )


def _tcp_port(key: str) -> int | None:
    """Return the number in a key such as ``8000/tcp``, or None for other protocols."""
    return parse_port(key.removesuffix("/tcp"))


def _exposed_ports(container: Details) -> set[int]:
    """Return the TCP ports that the container's image or configuration declares."""
    keys = (*(container.config.exposed_ports or ()), *(container.network_settings.ports or ()))
    return {port for key in keys if (port := _tcp_port(key))}


def _published_ports(container: Details) -> dict[int, list[Binding]]:
    """Return the bindings of each published TCP port."""
    ports = container.network_settings.ports or {}
    return {port: bindings for key, bindings in ports.items() if bindings and (port := _tcp_port(key))}


def _only_port(service: str, ports: set[int]) -> int:
    """Return the port of a service whose label has none; there must be exactly one candidate."""
    if len(ports) == 1:
        return next(iter(ports))
    described = f"the ports {', '.join(map(str, sorted(ports)))}" if ports else "no port"
    raise LabelError(f"the container has {described}: write {service}:PORT")


def _published_address(port: int, bindings: list[Binding], agent_host: str) -> str:
    """Return the best address at which load balancers reach a published container port.

    That is the agent's own address, unless the port is published only on other specific addresses.
    """
    if not bindings:
        raise _not_published(f"port {port} is not published")
    bound = [binding for binding in bindings if parse_port(binding.host_port)]
    if not bound:
        raise LabelError(
            f"port {port} has no host port, as in a network with the gateway mode 'routed': "
            f"set the label {NETWORK_LABEL} to that network to advertise the container's own address"
        )
    reachable = [binding for binding in bound if _is_reachable(binding.host_ip, agent_host)]
    if not reachable:
        hosts = ", ".join(sorted({binding.host_ip for binding in bound}))
        raise LabelError(
            f"port {port} is published only on {hosts}: publish it on the agent's address {agent_host}"
        )
    local = (*WILDCARD_HOSTS, agent_host)
    best = min(
        reachable,
        key=lambda binding: (
            binding.host_ip not in local,
            not _is_same_family(binding.host_ip, agent_host),
            binding.host_ip,
            binding.host_port,
        ),
    )
    return host_port("" if best.host_ip in local else best.host_ip, int(best.host_port))


def _not_published(problem: str) -> LabelError:
    return LabelError(f"{problem} on the host: publish it, or name a network in {NETWORK_LABEL}")


def _is_reachable(bound_host: str, agent_host: str) -> bool:
    """Return whether the agent's peers can connect to a port that is bound to `bound_host`."""
    if bound_host in WILDCARD_HOSTS:
        return not bound_host or _is_same_family(bound_host, agent_host)
    return not ip_address(bound_host).is_loopback or ip_address(agent_host).is_loopback


def _is_same_family(first: str, second: str) -> bool:
    return (":" in first) == (":" in second)
