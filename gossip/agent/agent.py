"""The handle of a running agent, for code in the same process."""

import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Protocol

import trio

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import saved_keyring_path
from gossip.agent.diagnosis.member_history import MemberHistory
from gossip.agent.keys import Keys
from gossip.agent.leave_drain import BUDGET, LeaveDrain
from gossip.agent.log.exceptions import Bugs
from gossip.agent.log.handlers import LogRing
from gossip.agent.node.driver import Driver, Observer
from gossip.agent.queries import QueryRouter
from gossip.agent.readiness import STOPPING, notify
from gossip.agent.supervise import keep_running
from gossip.drain.protocol import in_name, out_name
from gossip.errors import ConfigError, StartError
from gossip.serf.members import SerfMember
from gossip.settings.duration import Seconds

if TYPE_CHECKING:
    from gossip.agent.diagnosis.consistency import ConsistencyCheck
    from gossip.agent.diagnosis.doctor import Doctor
    from gossip.agent.event_handlers.scripts import EventScripts
    from gossip.agent.events import Events
    from gossip.agent.flight_recorder import FlightRecorder
    from gossip.agent.http.exposition import Family
    from gossip.agent.http.message import Routes

EXIT_LEFT, EXIT_FAILED, EXIT_USAGE = 0, 1, 2

log = logging.getLogger("gossip.agent")


class Sections(Protocol):
    """The HTTP site, for parts beside the agent that add to it, such as a balancer."""

    address: str
    """Where it listens: ``host:port``."""

    def add(
        self,
        name: str,
        read: Callable[[], Awaitable[object]],
        collect: "Callable[[], Awaitable[Iterable[Family]]]",
    ) -> None:
        """Show what `read` returns under ``/v1/<name>`` and on the page, and add the metrics of `collect`."""

    def wake(self) -> None:
        """Tell open pages that something has changed."""


class Agent:
    """A running agent."""

    def __init__(
        self,
        config: AgentConfig,
        driver: Driver,
        ring: LogRing,
        flight_recorder: "FlightRecorder | None" = None,
        environ: Mapping[str, str] | None = None,
    ) -> None:
        """Make the handle of `driver`'s node; `environ` names the supervisor to notify, if there is one."""
        self.config = config
        self.driver = driver
        self.ring = ring
        self.flight_recorder = flight_recorder
        self.environ = environ or {}
        self.routes: Routes = flight_recorder.routes if flight_recorder else {}  # of the control socket
        self.site: Sections | None = None  # the page, API and metrics, if there is a setting `http`
        self.queries = QueryRouter(driver)
        self.cases = MemberHistory()
        self.keys = Keys(driver, self.queries, config, saved_keyring_path(self.environ))
        self.event_scripts: EventScripts | None = None  # until the first handler is configured
        self._has_handlers = trio.Event()
        self._use_handlers(config.event_handlers, known=())
        self.readers: list[Observer] = [self.queries.observe, self.cases.observe, driver.symptoms.observe]
        self.rpc_address = ""
        self.ready = trio.Event()  # serves, and has completed its first join
        self.before_finish_leave: Callable[[], Awaitable[None]] | None = None
        self.exit_code = EXIT_LEFT
        self._leave_requested = trio.Event()
        self._stops_when_left = False
        self._left = trio.Event()
        self._stopping = trio.Event()
        self._failure: Exception | None = None
        self.bugs = Bugs()
        self.found_tags: Mapping[str, str] = {}  # those of containers, which are announced beside its own
        self.find_tags: FindTags = lambda own, out: {}

    # --- for programs that run an agent of their own --------------------------------------------------------

    @property
    def name(self) -> str:
        """This agent's name in the cluster."""
        return self.driver.node.name

    def members(self) -> list[SerfMember]:
        """Return all known members: this agent first, and those that left or failed as well."""
        return self.driver.node.members()

    @contextmanager
    def events(self) -> "Iterator[Events]":
        """Follow the cluster: iterate over the result for the present members, then for each change."""
        from gossip.agent.events import Events  # only for embedded agents

        with Events(self.driver).opened() as events:
            yield events

    def set_tags(self, tags: Mapping[str, str]) -> int:
        """Announce these tags instead of the present ones, beside those of containers; return a token.

        A service that is out among `tags` stays so, with the containers that it has now, or none.

        Raises:
            LocalProtocolError: they are too long, or the agent is leaving.
        """
        own = self.without_found(tags)
        out = self._found_out(tags)
        found = self.find_tags(own, out)
        named = {out_name(tag) if tag in out else tag: value for tag, value in found.items()}
        token = self.driver.apply(lambda node, now: node.set_tags({**own, **named}, now))
        self.found_tags = found
        return token

    def send_event(self, name: str, payload: bytes = b"", *, coalesce: bool = True) -> None:
        """Send a user event to all members; handlers may see several of one name as the latest, unless told.

        Raises:
            LocalProtocolError: it is too long.
        """
        self.driver.apply(lambda node, now: node.user_event(name, payload, coalesce=coalesce, now=now))

    def check_member(self, name: str) -> bool:
        """Probe a member now instead of in its turn: what other witnesses doubt is soon a suspect, or alive.

        Returns whether it is being checked: it must be known and not gone, and checks are limited.
        """
        return self.driver.apply(lambda node, now: node.check_member(name, now))

    async def leave(self) -> None:
        """Leave gracefully and wait until the leave is complete; the caller stops the agent afterwards."""
        self._leave_requested.set()
        await self._left.wait()

    def stop(self, exit_code: int = EXIT_LEFT) -> None:
        """Shut down at once, whether the agent has left or not."""
        self.exit_code = max(self.exit_code, exit_code)
        self._stopping.set()

    # --- for the parts of the agent ------------------------------------------------------------------------

    @property
    def own_tags(self) -> dict[str, str]:
        """The tags that a person or a program has given it."""
        return self.without_found(self.driver.node.tags)

    @property
    def found_out(self) -> frozenset[str]:
        """The tags of containers' services that somebody has taken out, as they are called in use."""
        return self._found_out(self.driver.node.tags)

    def _found_out(self, tags: Mapping[str, str]) -> frozenset[str]:
        return frozenset(tag for tag, value in self.found_tags.items() if tags.get(out_name(tag)) == value)

    def without_found(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return those of `tags` that are no container's, whether its service is out or not."""
        found = self.found_tags
        return {name: value for name, value in tags.items() if found.get(in_name(name)) != value}

    def use_handlers(self, specifications: Sequence[str]) -> None:
        """Run the scripts of these event handlers from now on, instead of those of earlier ones.

        Raises:
            ConfigError: one of the specifications cannot be read; the earlier handlers stay.
        """
        self._use_handlers(specifications, known=self.members())

    def _use_handlers(self, specifications: Sequence[str], known: Sequence[SerfMember]) -> None:
        if self.event_scripts is not None:
            self.event_scripts.replace(specifications)
        elif specifications:
            from gossip.agent.event_handlers.scripts import EventScripts  # many agents have no handlers

            time_limit = self.config.event_handler_timeout
            scripts = EventScripts(specifications, self.queries.respond, time_limit, known)
            self.event_scripts = scripts
            self.queries.respondents.append(scripts.query)
            self.driver.observers.append(scripts.observe)
            self._has_handlers.set()

    async def run_event_scripts(self) -> None:
        """Run scripts from the first configured handler on."""
        await self._has_handlers.wait()
        assert self.event_scripts is not None
        await self.event_scripts.run(self.driver.node)

    def request_leave(self) -> None:
        """Leave gracefully, then stop; returns at once. If the agent has already left, it stops now."""
        self._stops_when_left = True
        self._leave_requested.set()
        if self._left.is_set():
            self.stop()

    @cached_property
    def doctor(self) -> "Doctor":
        """Looks for faults between this agent and its peers."""
        from gossip.agent.diagnosis.doctor import Doctor  # rarely asked for

        return Doctor(self.driver, self.queries)

    @cached_property
    def agreement(self) -> "ConsistencyCheck":
        """Asks the peers whether they see the same."""
        from gossip.agent.diagnosis.consistency import ConsistencyCheck  # most agents are never looked at

        return ConsistencyCheck(self.driver, self.queries)

    @property
    def is_leaving(self) -> bool:
        """Whether a leave was requested."""
        return self._leave_requested.is_set()

    def abort(self) -> None:
        """Shut down at once, with the exit code of a failure."""
        self.stop(EXIT_FAILED)

    async def wait_stopped(self) -> None:
        """Wait until `stop` is called.

        Raises:
            ConfigError, StartError: a background task cannot run.
        """
        await self._stopping.wait()
        if self._failure is not None:
            raise self._failure

    async def run_task(self, task: "BackgroundTask") -> None:
        """Run `task` beside the agent; only an error that a person must fix ends the agent."""
        try:
            await keep_running(task, self, self.bugs)
        except (ConfigError, StartError) as error:
            self._failure = error
            self.stop(EXIT_FAILED)

    async def run_panel(self, panel: "BackgroundTask") -> None:
        """Do what `run_task` does, under its name in released versions."""
        await self.run_task(panel)

    async def leave_when_asked(self) -> None:
        """Wait for the request, then go through all stages of the leave, within a time limit."""
        await self._leave_requested.wait()
        log.info("leaving gracefully", extra={"member": self.name})
        notify(STOPPING, self.environ)
        with trio.move_on_after(BUDGET) as scope:
            await self._go_through_leave()
        if scope.cancelled_caught:
            log.warning("leave timed out: stopping anyway", extra={"after": Seconds(BUDGET)})
        self._left.set()
        if self._stops_when_left:
            self.stop()

    async def _go_through_leave(self) -> None:
        driver = self.driver
        drain = LeaveDrain(driver, self.queries)
        driver.apply(lambda node, now: node.begin_leave(now))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._survive, drain.wait)
            with trio.move_on_at(drain.deadline):
                await driver.leave_announced.wait()
                if self.before_finish_leave is not None:
                    await self._survive(self.before_finish_leave)
        left_at = trio.current_time()
        driver.apply(lambda node, now: node.finish_leave(now))
        await driver.leave_finished.wait()
        await drain.wait_scripts(left_at)

    async def _survive(self, drain: Callable[[], Awaitable[None]]) -> None:
        try:
            await drain()
        except Exception as error:
            self.bugs.report("drain", error, "the leave goes on without")


FindTags = Callable[[Mapping[str, str], Collection[str]], Mapping[str, str]]
"""Returns the tags of containers that fit beside the agent's own, and in any case those that are out."""

BackgroundTask = Callable[[Agent], Awaitable[None]]
"""Something that runs beside an agent, at most as long; it is restarted when it fails."""
