"""The entry point of ``--docker``: publish the servers that the `watcher` finds as tags of the agent."""

import logging
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from gossip.agent.docker.containers import ContainerServer
from gossip.agent.docker.sockets import candidate_sockets
from gossip.agent.docker.tag_budget import Allocation, allocate
from gossip.agent.docker.watcher import Watcher
from gossip.errors import LocalProtocolError
from gossip.serf.tags import SERVICE

if TYPE_CHECKING:
    from gossip.agent.agent import Agent

STARTUP_TIMEOUT = 2.0
"""Seconds that the agent's start waits for the first containers."""
BATCH_INTERVAL = 0.1
"""Seconds between two announcements of new servers. Every tag change is a broadcast to the cluster."""

log = logging.getLogger("gossip.agent")


async def announce_containers(agent: "Agent", nursery: trio.Nursery) -> None:
    """Start announcing this host's labelled containers, and return once the running ones are in the tags.

    If the agent joined the cluster before that, every load balancer would briefly remove these servers,
    even the last server of a backend.

    Raises:
        ConfigError: DOCKER_HOST names a remote engine.
    """
    announcer = Announcer(agent)
    watcher = Watcher(agent, candidate_sockets(agent.config.docker_socket, agent.environ), announcer.update)

    async def follow_engine(_: "Agent") -> None:
        async with trio.open_nursery() as tasks:
            tasks.start_soon(announcer.run)
            await watcher.run()

    nursery.start_soon(agent.run_task, follow_engine)
    with trio.move_on_after(STARTUP_TIMEOUT):
        await watcher.scanned.wait()
    announcer.announce()


class Announcer:
    """Keeps the agent's service tags equal to a set of servers. Removals are immediate, additions batched."""

    def __init__(self, agent: "Agent") -> None:
        self._agent = agent
        self._wanted: frozenset[ContainerServer] = frozenset()
        self._announced: frozenset[ContainerServer] = frozenset()
        self._has_additions = trio.Event()
        self._logged = Allocation({}, 0, ())

    def update(self, servers: frozenset[ContainerServer]) -> None:
        """Set the servers to announce."""
        self._wanted = servers
        if self._announced - servers:
            self.announce()
        elif servers != self._announced:
            self._has_additions.set()

    async def run(self) -> None:
        """Announce additions, at most once per `BATCH_INTERVAL`."""
        self._agent.find_tags = lambda own, drained: allocate(self._announced, own, drained).tags
        while True:
            await trio.sleep(BATCH_INTERVAL)
            await self._has_additions.wait()
            self._has_additions = trio.Event()
            self.announce()

    def announce(self) -> None:
        """Update the tags of the containers' services, and leave all other tags unchanged."""
        self._announced = self._wanted
        agent = self._agent
        allocation = allocate(self._announced, agent.own_tags, agent.found_out)
        if allocation.tags != agent.found_tags:
            with suppress(LocalProtocolError):  # the agent is leaving, which withdraws all its services
                agent.set_tags(agent.driver.node.tags)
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
