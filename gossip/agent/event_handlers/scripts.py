"""Event handlers: scripts that run when members come, go or change, and for user events (docs/protocol 7).

A handler written for a Serf agent runs unchanged: the same specification, environment and standard input,
after the same coalescing. Unlike Serf's, a slow script delays only the later events of its own handler, and
a script that never ends is stopped after a time limit.
"""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from time import monotonic

import trio

from gossip.agent.coalesce import CoalescedEvents, Told
from gossip.agent.event_handlers.invocation import (
    Invocation,
    about_event,
    about_members,
    about_query,
    self_variables,
)
from gossip.agent.event_handlers.process import run_script
from gossip.agent.event_handlers.specification import EventHandler, parse_handlers
from gossip.agent.log.exceptions import Bugs
from gossip.agent.log.rate_limit import Complaints
from gossip.errors import GossipError, os_reason
from gossip.serf.effects import Effect
from gossip.serf.members import SerfMember
from gossip.serf.node import SerfNode
from gossip.serf.queries import IncomingQuery
from gossip.settings.duration import Seconds
from gossip.wire.serf_messages import UserEvent

DEFAULT_TIME_LIMIT = 60.0
"""Seconds that a script may run; then it is stopped with its children."""
MAX_CONCURRENT_SCRIPTS = 8
"""Scripts that run at the same time, for all handlers together; the others wait their turn."""
MAX_QUEUED_EVENTS = 512
"""Events that wait for one handler; beyond that, new events are dropped, counted and logged."""
MAX_LAST_WORDS = 500
"""Characters of a failed script's output in the line about its failure."""
SLOW_SCRIPT = 1.0
"""Seconds after which Serf warns of a slow script."""

log = logging.getLogger("gossip.agent")


class _Lane:
    """The events that wait for one handler, in order."""

    __slots__ = ("handler", "receive", "send")

    def __init__(self, handler: EventHandler) -> None:
        self.handler = handler
        self.send, self.receive = trio.open_memory_channel[Invocation](MAX_QUEUED_EVENTS)


class EventScripts:
    """Runs the handlers' scripts. An observer of the driver (`observe`) with a panel beside it (`run`)."""

    def __init__(
        self,
        specifications: Sequence[str],
        respond: Callable[[IncomingQuery, bytes], None],
        time_limit: float = DEFAULT_TIME_LIMIT,
        known: Iterable[SerfMember] = (),
    ) -> None:
        """Answer queries through `respond`; `time_limit` in seconds; `known` members are no news to scripts.

        Raises:
            ConfigError: one of the specifications cannot be read.
        """
        self.dropped = 0
        self.failed = 0
        self._respond = respond
        self._complaints = Complaints()
        self._bugs = Bugs()
        self._time_limit = time_limit
        self._events = CoalescedEvents(self._hear, known)
        self._replaced = trio.Event()
        self._lanes: list[_Lane] = []
        self._retired: list[_Lane] = []  # replaced handlers whose last events still wait
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_SCRIPTS)
        self.replace(specifications)

    def replace(self, specifications: Sequence[str]) -> None:
        """Use other handlers from now on; events already queued for the old ones are still handled.

        Raises:
            ConfigError: one of them cannot be read; the current ones stay.
        """
        lanes = [_Lane(handler) for text in specifications for handler in parse_handlers(text)]
        for lane in self._lanes:
            lane.send.close()
        self._retired += self._lanes
        self._lanes = lanes
        self._replaced.set()

    def describe(self) -> dict[str, str]:
        """Return the handlers in the form of Serf's stats: ``EVENT:NAME`` to script."""
        shown = {}
        for lane in self._lanes:
            kind, _, name = lane.handler.text.partition(":")
            shown[f"{kind}:{name}"] = lane.handler.script
        return shown

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Process a batch of the node's effects."""
        self._events.observe(effects, now)

    def query(self, query: IncomingQuery) -> None:
        """Run the scripts for a query; the first output of any of them is the answer."""
        self._dispatch(about_query(query))

    async def run(self, node: SerfNode) -> None:
        """Run scripts until cancelled, then stop those that are still running."""
        served: set[_Lane] = set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._events.run)
            while True:
                self._replaced = trio.Event()
                for lane in {*self._lanes, *self._retired} - served:
                    served.add(lane)
                    nursery.start_soon(self._serve, node, lane)
                await self._replaced.wait()

    def _hear(self, event: Told) -> None:
        self._dispatch(about_event(event) if isinstance(event, UserEvent) else about_members(event))

    def _dispatch(self, invocation: Invocation) -> None:
        for lane in self._lanes:
            handler = lane.handler
            if not handler.wanted.admits(invocation.kind, invocation.name):
                continue
            try:
                lane.send.send_nowait(invocation)
            except trio.WouldBlock:
                self.dropped += 1
                problem = "event handler is too slow: event dropped"
                fields = {"event": invocation.kind, "script": handler.script, "dropped": self.dropped}
                self._complain(problem, fields, is_error=False)

    async def _serve(self, node: SerfNode, lane: _Lane) -> None:
        """Run the script of one handler for one event after the other, until the handler is replaced."""
        async for invocation in lane.receive:
            variables = self_variables(node.name, node.tags) | invocation.variables
            async with self._limiter:
                try:
                    await self._invoke(lane.handler, invocation, variables)
                except Exception as error:
                    self._bugs.report("event script", error, "the handler goes on with the next event")
        self._retired.remove(lane)

    async def _invoke(
        self, handler: EventHandler, invocation: Invocation, variables: Mapping[str, str]
    ) -> None:
        """Run a script, answer a query with its output, and log what went wrong."""
        fields: dict[str, object] = {"event": invocation.kind, "script": handler.script}
        start = trio.current_time()
        status, output, problem = None, b"", ""
        try:
            status, output = await run_script(handler.script, variables, invocation.stdin, self._time_limit)
        except OSError as error:
            problem = "cannot start event script"
            fields["reason"] = os_reason(error)
        else:
            if status is None:
                problem = "event script timed out: stopped"
                fields["after"] = Seconds(self._time_limit)
            elif status:
                problem = "event script failed"
                fields["status"] = status
            elif reason := self._answer(invocation.query, output):
                problem = "cannot send the event script's answer"
                fields["reason"] = reason
            elif (took := trio.current_time() - start) > SLOW_SCRIPT:
                problem = "event script is slow"
                fields["took"] = Seconds(took)
        if text := output.decode("utf-8", "replace"):
            log.debug("event script output", extra=fields | {"output": text})
        if status != 0:
            self.failed += 1
            fields |= {"output": last} if (last := text[-MAX_LAST_WORDS:].strip()) else {}  # it says why
        if problem:
            self._complain(problem, fields, is_error=status != 0)

    def _complain(self, problem: str, fields: dict[str, object], *, is_error: bool) -> None:
        """Log a problem with a script, at most once a minute: events may come a thousand times a second."""
        key = f"{problem} {fields['event']} {fields['script']}"
        if (held := self._complaints.admit(key, monotonic())) is not None:
            extra = fields | {"withheld": held}
            log.log(logging.ERROR if is_error else logging.WARNING, problem, extra=extra)

    def _answer(self, query: IncomingQuery | None, output: bytes) -> str:
        """Answer a query, if it is one; return why that is impossible: the asking member may be at fault."""
        if query is None or not output:
            return ""
        try:
            self._respond(query, output)
        except GossipError as error:
            return str(error)
        return ""
