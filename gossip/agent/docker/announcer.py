"""Keeps the tags of the agent in step with the containers of this host: ``--docker``.

It subscribes to the engine's events, then lists the containers, so that it misses none. What it has announced
stays while the engine is away: containers may outlive their engine.
"""

import logging
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from gossip.agent.config.spelling import engine_text
from gossip.agent.docker.connect import accepts
from gossip.agent.docker.containers import Containers, Found, Next
from gossip.agent.docker.engine import Engine, EngineError
from gossip.agent.docker.facts import Facts
from gossip.agent.docker.places import LabelError, places
from gossip.agent.docker.share import Share, share
from gossip.agent.log.limits import Complaints
from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.balancers import BALANCER, ROLE
from gossip.serf.tags import SERVICE

if TYPE_CHECKING:
    from gossip.agent.handle import Agent

SOCKET = "/var/run/docker.sock"
LOOPBACK = "127.0.0.1"
FIRST_LOOK = 2.0
"""Seconds that the start of the agent waits for the engine."""
FIRST_BACKOFF = 0.5
"""Seconds until a lost engine is asked again; doubled with each failure in a row."""
MAX_BACKOFF = 2.0
BATCH = 0.1
"""Seconds between two announcements of arrivals: each change of tags is a broadcast to the cluster."""
MAX_INSPECTIONS = 8
"""Requests to the engine at once."""
FIRST_PAUSE, MAX_PAUSE = 0.1, 5.0
"""Seconds between two attempts to reach a container without a health check; doubled each time."""
QUICK_START = 3.0
"""Seconds for which the first pause stays: most applications accept connections by then."""
PATIENCE = 30.0
"""Seconds after which one that accepts no connection is named in the log."""

log = logging.getLogger("gossip.agent")


def socket_path(agent: "Agent") -> str:
    """Return the path of the engine's socket.

    Raises:
        ConfigError: DOCKER_HOST names an engine elsewhere.
    """
    if agent.config.docker_socket:
        return agent.config.docker_socket
    try:
        return engine_text(agent.environ.get("DOCKER_HOST", "")) or SOCKET
    except ValueError as error:
        raise ConfigError(f"docker: environment variable DOCKER_HOST: {error}") from None


async def announce_containers(agent: "Agent", nursery: trio.Nursery) -> None:
    """Announce the labelled containers of this host as services of `agent`; return when the first are known.

    An agent that enters the cluster without them would take them from all load balancers for a moment.

    Raises:
        ConfigError: the engine is on another host.
    """
    announcer = Announcer(agent, socket_path(agent))

    async def follow_engine(_: "Agent") -> None:
        await announcer.run()

    nursery.start_soon(agent.run_task, follow_engine)
    with trio.move_on_after(FIRST_LOOK):
        await announcer.has_looked.wait()


def tell_balancers(agent: "Agent") -> None:
    """Let load balancers hear at once what is new, with a ping: rounds of gossip may take a second."""
    for member in agent.members():
        if member.tags.get(ROLE) == BALANCER:
            agent.check_member(member.name)


class Announcer:
    """Follows one engine for one agent."""

    def __init__(self, agent: "Agent", path: str) -> None:
        self.has_looked = trio.Event()
        self._agent = agent
        self._path = path
        self._engine = Engine(path)
        self._containers = Containers()
        self._looks: dict[str, trio.CancelScope] = {}  # at containers whose state is not known yet
        self._requests = trio.CapacityLimiter(MAX_INSPECTIONS)
        self._announced: frozenset[Found] = frozenset()
        self._arrived = trio.Event()
        self._complaints = Complaints()
        self._share = Share({}, 0, ())  # the last one that was logged

    async def run(self) -> None:
        """Follow the engine, and find it again when it is lost."""
        self._agent.find_tags = lambda own, out: share(self._announced, own, out).tags
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._announce_arrivals)
            backoff = FIRST_BACKOFF
            while True:
                began = trio.current_time()
                try:
                    await self._follow(nursery)
                except EngineError as error:
                    if extra := self._complaint(str(error), socket=self._path):
                        log.warning("cannot follow the container engine: retrying", extra=extra)
                for look in self._looks.values():
                    look.cancel()
                self.has_looked.set()
                if trio.current_time() - began > MAX_BACKOFF:
                    backoff = FIRST_BACKOFF
                await trio.sleep(backoff)
                backoff = min(2 * backoff, MAX_BACKOFF)

    async def _follow(self, nursery: trio.Nursery) -> None:
        """Follow the engine until it is lost.

        Raises:
            EngineError: the reason.
        """
        api = await self._engine.agree()
        async with await self._engine.events() as events:
            listed = self._containers.keep(await self._engine.running())
            log.info(
                "following the container engine",
                extra={"socket": self._path, "api": api, "containers": len(listed)},
            )
            for identity in listed:
                self._look(nursery, identity)
            if not listed:
                self.has_looked.set()
            while True:
                self._announce_changes()
                for event in await events.batch():
                    todo, identity = self._containers.handle_event(event), event.container
                    if todo is Next.FORGET:
                        self._looks.pop(identity, trio.CancelScope()).cancel()
                    elif todo is Next.INSPECT or identity in self._looks:  # what a look has seen may be old
                        self._look(nursery, identity)

    def _look(self, nursery: trio.Nursery, identity: str) -> None:
        """Find out the state of a container, instead of an earlier look that still goes on."""
        if identity in self._looks:
            self._looks[identity].cancel()
        self._looks[identity] = scope = trio.CancelScope()
        nursery.start_soon(self._look_within, scope, identity)

    async def _look_within(self, scope: trio.CancelScope, identity: str) -> None:
        with scope:
            try:
                facts = await self._inspect(identity)
                if facts is None:
                    self._containers.forget(identity)
                else:
                    await self._learn(facts)
            except Exception as error:
                self._containers.forget(identity)
                self._agent.bugs.report("container", error, f"{identity[:12]} is not announced")
            self._announce_changes()
        if self._looks.get(identity) is scope:
            del self._looks[identity]

    async def _inspect(self, identity: str) -> Facts | None:
        """Ask the engine until it answers: it may hang for one container, and not for others."""
        while True:
            try:
                async with self._requests:
                    return await self._engine.inspect(identity)
            except EngineError as error:
                if extra := self._complaint(str(error), container=identity[:12]):
                    log.warning("cannot inspect a container: retrying", extra=extra)
            await trio.sleep(MAX_PAUSE)

    async def _learn(self, facts: Facts) -> None:
        """Take over what the engine says of a container, and wait until it can take requests."""
        name = facts.name.removeprefix("/") or facts.id[:12]
        host = self._agent.members()[0].address.host
        try:
            found = places(facts, self._agent.config.docker_network, host)
        except LabelError as error:
            if extra := self._complaint(str(error), container=name):
                log.warning("container not announced: its labels do not fit", extra=extra)
            found = {}  # another network may make them fit
        if not self._containers.learn(facts, found):
            return
        began, pause = trio.current_time(), FIRST_PAUSE
        while not all([await accepts(place, (host, LOOPBACK)) for place in found.values()]):
            if trio.current_time() - began >= PATIENCE:
                reason = f"nobody accepts connections at {', '.join(found.values())}"
                if extra := self._complaint(reason, container=name):
                    log.warning("container not announced yet", extra=extra)
            await trio.sleep(pause)
            if trio.current_time() - began > QUICK_START:
                pause = min(2 * pause, MAX_PAUSE)
        self._containers.accept(facts.id)

    def _complaint(self, reason: str, **about: str) -> dict[str, object] | None:
        """Return the keys of a warning, None if it was given not long ago."""
        held = self._complaints.admit(f"{about} {reason}", trio.current_time())
        return None if held is None else {**about, "reason": reason, "withheld": held}

    def _announce_changes(self) -> None:
        """Withdraw at once what no longer serves; an arrival may have to wait."""
        serving = frozenset(self._containers.serving())
        if self._announced - serving:
            self._announce()
            tell_balancers(self._agent)  # until then it gets requests
        elif serving != self._announced:
            self._arrived.set()

    async def _announce_arrivals(self) -> None:
        await self._arrived.wait()  # those that are there at the start go together
        while True:
            await trio.sleep(BATCH)
            await self._arrived.wait()
            self._arrived = trio.Event()
            self._announce()
            self.has_looked.set()

    def _announce(self) -> None:
        """Set the tags for what serves now, and leave all other tags as they are."""
        self._announced = frozenset(self._containers.serving())
        agent = self._agent
        now = share(self._announced, agent.own_tags, agent.found_out)
        if now.tags != agent.found_tags:
            with suppress(LocalProtocolError):  # the agent is leaving, and all its services with it
                agent.set_tags(agent.driver.node.tags)
        self._report(now)

    def _report(self, now: Share) -> None:
        """Log what has changed in the tags."""
        before, self._share = self._share, now
        if now.tags != before.tags:
            counts = (f"{tag.removeprefix(SERVICE)}={len(each.split())}" for tag, each in now.tags.items())
            log.info("services of containers announced", extra={"servers": ",".join(counts) or "none"})
        if now.left_out and now.left_out != before.left_out:
            log.warning(
                "containers left out: the tags of this agent are full", extra={"places": now.left_out}
            )
        if now.taken and now.taken != before.taken:
            log.warning(
                "containers left out: the agent itself has this service",
                extra={"services": ",".join(now.taken)},
            )
