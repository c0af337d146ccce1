"""Fit the containers' services into the 512 bytes that all tags of a member share."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from gossip.agent.docker.containers import ContainerServer
from gossip.drain.protocol import out_name
from gossip.drain.weights import CONFIGURED_PREFIX, Weight, encode_weights, instance_of
from gossip.serf.tags import SERVICE, encode_tags
from gossip.wire.messages import MAX_META_BYTES

HEADER_BYTES = 3
"""Largest MessagePack header before the map, a name or a value in the encoded tags."""


class Allocation(NamedTuple):
    """The tags to announce, the number of addresses that did not fit, and the services that were skipped."""

    tags: dict[str, str]
    omitted: int
    conflicts: tuple[str, ...]


def allocate(
    servers: Iterable[ContainerServer], own_tags: Mapping[str, str], drained_tags: Collection[str] = ()
) -> Allocation:
    """Return service tags with as many of the servers as fit next to the agent's `own_tags`.

    Every service gets its oldest server first, then its second oldest, and so on. A large service therefore
    cannot crowd out a small one, and a new container does not displace one that is already announced.
    A service that is in `own_tags` was configured by the operator, so its containers are skipped.

    A server with a weight is announced only if its weight fits too. Otherwise a canary would get a full share
    of the requests. A weight tag in `own_tags` replaces the weights of that service's containers.

    The services in `drained_tags` keep their tag even without a server. The tag records the drain, and a
    deploy may replace all containers of a service before it undrains the service.
    """
    drained = [tag.removeprefix(SERVICE) for tag in drained_tags]
    addresses = _by_service(servers, own_tags)
    for service in drained:
        addresses.setdefault(service, {})
    conflicts = {name for name in addresses if own_tags.keys() & {SERVICE + name, out_name(SERVICE + name)}}
    chosen: dict[str, list[str]] = {service: [] for service in drained if service not in conflicts}
    weights: dict[str, dict[str, Weight]] = {}
    free = MAX_META_BYTES - len(encode_tags(own_tags)) - HEADER_BYTES
    free -= sum(_tag_overhead(SERVICE + service) for service in chosen)
    omitted = 0
    queue = sorted(
        (rank, service, address)
        for service in addresses.keys() - conflicts
        for rank, address in enumerate(addresses[service])
    )
    for _, service, address in queue:
        size = len(" ") + len(address)
        if service not in chosen:
            size += _tag_overhead(SERVICE + service)
        weight = addresses[service][address]
        entry = {} if weight is None else {instance_of(address): weight}
        if entry:
            size += len(" ") + len(encode_weights(entry))
        if entry and not weights.get(service):
            size += _tag_overhead(CONFIGURED_PREFIX + service)
        if size <= free:
            free -= size
            chosen.setdefault(service, []).append(address)
            weights.setdefault(service, {}).update(entry)
        else:
            omitted += 1
    tags = {SERVICE + service: " ".join(sorted(selected)) for service, selected in chosen.items()}
    tags |= {CONFIGURED_PREFIX + name: encode_weights(found) for name, found in weights.items() if found}
    return Allocation(tags, omitted, tuple(sorted(conflicts)))


def _by_service(
    servers: Iterable[ContainerServer], own_tags: Mapping[str, str]
) -> dict[str, dict[str, Weight | None]]:
    """Return each service's addresses, oldest first, with the weights that need to be announced."""
    addresses: dict[str, dict[str, Weight | None]] = {}
    for _, service, address, weight in sorted(servers, key=lambda server: server[:3]):
        has_own_weight = CONFIGURED_PREFIX + service in own_tags
        addresses.setdefault(service, {})[address] = None if has_own_weight else weight
    return addresses


def _tag_overhead(tag: str) -> int:
    """Return the most bytes that the tag with this name needs in addition to its value."""
    return HEADER_BYTES + len(tag) + HEADER_BYTES
