"""Decides which event handler scripts run next. This module does no I/O.

Serf runs one script at a time: events in the order of their arrival, and the handlers of an event in the
order of their configuration. This schedule keeps the parts of that order on which scripts depend:

- Member events run in exactly that order, across all handlers.
- A handler runs one script at a time, for its oldest event that can start.

So a handler's user events and queries never wait for another handler's script, unless
`MAX_CONCURRENT_SCRIPTS` are running.
"""

from collections import Counter

from msgspec import Struct

from gossip.agent.event_handlers.invocation import Invocation

MAX_CONCURRENT_SCRIPTS = 8
"""Maximum number of scripts that run at once, across all handlers."""
MAX_QUEUED_EVENTS = 512
"""Maximum number of a handler's waiting member events, and of its waiting user events and queries."""


class ScriptRun(Struct, frozen=True, eq=False):
    """One run of a handler's script for one event."""

    handler: str  # the specification, which identifies the handler across reloads
    script: str
    invocation: Invocation

    @property
    def is_member_event(self) -> bool:
        """Whether the event is a change of members, and not a user event or a query."""
        return self.invocation.kind.startswith("member-")


class Schedule:
    """The script runs that are waiting or running."""

    def __init__(self) -> None:
        self._waiting: list[ScriptRun] = []
        self._running: list[ScriptRun] = []
        # Member events are counted separately, so that a flood of user events does not displace them.
        self._queued: Counter[tuple[str, bool]] = Counter()

    def add(self, run: ScriptRun) -> bool:
        """Queue `run`. Return False, and drop it, if its handler has `MAX_QUEUED_EVENTS` of that sort."""
        queue = (run.handler, run.is_member_event)
        if self._queued[queue] >= MAX_QUEUED_EVENTS:
            return False
        self._queued[queue] += 1
        self._waiting.append(run)
        return True

    def start_next(self) -> ScriptRun | None:
        """Return the oldest run that can start, and count it as running until `finish` is called."""
        run = self._first_startable()
        if run is not None:
            self._waiting.remove(run)
            self._queued -= Counter([(run.handler, run.is_member_event)])
            self._running.append(run)
        return run

    def finish(self, run: ScriptRun) -> None:
        """Note that the script of `run` has ended."""
        self._running.remove(run)

    def _first_startable(self) -> ScriptRun | None:
        if len(self._running) >= MAX_CONCURRENT_SCRIPTS:
            return None
        busy_handlers = {run.handler for run in self._running}
        has_earlier_member_event = any(run.is_member_event for run in self._running)
        for run in self._waiting:
            is_out_of_turn = run.is_member_event and has_earlier_member_event
            if run.handler not in busy_handlers and not is_out_of_turn:
                return run
            has_earlier_member_event |= run.is_member_event
        return None
