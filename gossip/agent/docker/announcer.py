"""The entry point of ``--docker``: publish the servers that the `watcher` finds as tags of the agent.

`allocate` fits the containers' services into the 512 bytes that all tags of a member share.
"""

import logging
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio

from gossip.agent.agent import Agent, Extension
from gossip.agent.docker.containers import Containers, ContainerServer
from gossip.agent.docker.sockets import candidate_sockets
from gossip.agent.docker.watcher import Watcher
from gossip.agent.unchecked import unchecked_targets, with_unchecked
from gossip.drain.protocol import out_name
from gossip.drain.weights import CONFIGURED_PREFIX, Weight, encode_weights, instance_of
from gossip.errors import LocalProtocolError
from gossip.serf.tags import SERVICE, encode_tags
from gossip.wire.messages import MAX_META_BYTES

HEADER_BYTES = 3
"""Largest MessagePack header before the map, a name or a value in the encoded tags."""
STARTUP_TIMEOUT = 2.0
"""Seconds that the agent's start waits for the first containers."""
BATCH_INTERVAL = 0.1
"""Seconds between two announcements of new servers. Every tag change is a broadcast to the cluster."""

log = logging.getLogger("gossip.agent")


def with_containers(extension: Extension) -> Extension:
    """Return `extension` with the parts that announce this host's labelled containers."""
    announcer = Announcer()
    stats = {**extension.stats, "containers": announcer.containers.instances}
    return extension._replace(prepare=announcer.start, find_tags=announcer.find_tags, stats=stats)


class Allocation(NamedTuple):
    """The tags to announce, the number of addresses that did not fit, and the services that were skipped."""

    tags: dict[str, str]
    omitted: int
    conflicts: tuple[str, ...]


class Announcer:
    """Keeps the agent's service tags equal to a set of servers. Removals are immediate, additions batched."""

    def __init__(self) -> None:
        self.containers = Containers()
        self._wanted: frozenset[ContainerServer] = frozenset()
        self._announced: frozenset[ContainerServer] = frozenset()
        self._has_additions = trio.Event()
        self._logged = Allocation({}, 0, ())

    async def start(self, agent: Agent, nursery: trio.Nursery) -> None:
        """Start following the engine, and return once the running containers are in the tags.

        If the agent joined the cluster before that, every load balancer would briefly remove these servers,
        even the last server of a backend.

        Raises:
            ConfigError: DOCKER_HOST names a remote engine.
        """
        sockets = candidate_sockets(agent.config.docker_socket, agent.environ)
        watcher = Watcher(agent, sockets, self.containers, partial(self.update, agent))

        async def follow_engine(_: Agent) -> None:
            async with trio.open_nursery() as tasks:
                tasks.start_soon(self.run, agent)
                await watcher.run()

        nursery.start_soon(agent.run_task, follow_engine)
        with trio.move_on_after(STARTUP_TIMEOUT):
            await watcher.scanned.wait()
        self._announce(agent)

    def find_tags(self, own: Mapping[str, str], drained: Collection[str]) -> Mapping[str, str]:
        """Return the tags of the announced servers. See `gossip.agent.tags.FindTags`."""
        return allocate(self._announced, own, drained).tags

    def update(self, agent: Agent, servers: frozenset[ContainerServer]) -> None:
        """Set the servers to announce."""
        self._wanted = servers
        if self._announced - servers:
            self._announce(agent)
        elif servers != self._announced:
            self._has_additions.set()

    async def run(self, agent: Agent) -> None:
        """Announce additions, at most once per `BATCH_INTERVAL`."""
        while True:
            await trio.sleep(BATCH_INTERVAL)
            await self._has_additions.wait()
            self._has_additions = trio.Event()
            self._announce(agent)

    def _announce(self, agent: Agent) -> None:
        """Update the tags of the containers' services, and leave all other tags unchanged."""
        added, self._announced = self._wanted - self._announced, self._wanted
        tags, present = agent.tags, agent.driver.node.tags
        # The hold ends with its container, because Docker gives the address to the next one.
        unchecked = unchecked_targets(present) & {server.target for server in self._announced}
        held = with_unchecked(present, unchecked | {server.target for server in added if server.is_unchecked})
        allocation = allocate(self._announced, tags.without_containers(held), tags.drained_containers(held))
        if allocation.tags != tags.of_containers or held != present:
            with suppress(LocalProtocolError):  # the agent is leaving, which withdraws all its services
                tags.replace(held)
        self._log_changes(allocation)

    def _log_changes(self, new: Allocation) -> None:
        old, self._logged = self._logged, new
        if new.tags != old.tags:
            services = {tag: value for tag, value in new.tags.items() if tag.startswith(SERVICE)}
            counts = (f"{tag.removeprefix(SERVICE)}={len(value.split())}" for tag, value in services.items())
            log.info("services of containers announced", extra={"servers": ",".join(counts) or "none"})
        if new.omitted and new.omitted != old.omitted:
            log.warning("containers left out: the tags of this agent are full", extra={"places": new.omitted})
        if new.conflicts and new.conflicts != old.conflicts:
            log.warning(
                "containers left out: the agent itself has this service",
                extra={"services": ",".join(new.conflicts)},
            )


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
    for _, service, address, weight, _ in sorted(servers, key=lambda server: server[:3]):
        has_own_weight = CONFIGURED_PREFIX + service in own_tags
        addresses.setdefault(service, {})[address] = None if has_own_weight else weight
    return addresses


def _tag_overhead(tag: str) -> int:
    """Return the most bytes that the tag with this name needs in addition to its value."""
    return HEADER_BYTES + len(tag) + HEADER_BYTES
