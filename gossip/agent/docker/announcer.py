"""The entry point of ``--docker``: publish the servers that the `watcher` finds as tags of the agent."""

import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial

import trio

from gossip.agent.agent import Agent, Extension
from gossip.agent.docker.containers import Containers, ContainerServer
from gossip.agent.docker.sockets import candidate_sockets
from gossip.agent.docker.tag_budget import Allocation, allocate
from gossip.agent.docker.watcher import Watcher
from gossip.errors import LocalProtocolError
from gossip.serf.tags import SERVICE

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
        self._announced = self._wanted
        tags, present = agent.tags, agent.driver.node.tags
        allocation = allocate(self._announced, tags.own, tags.drained_containers(present))
        if allocation.tags != tags.of_containers:
            with suppress(LocalProtocolError):  # the agent is leaving, which withdraws all its services
                tags.replace(present)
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
