"""Turns successive views of the servers into the events of the timeline. No I/O.

The views come from a poll that the daemon runs anyway, so the timeline is complete even if nobody looks.
"""

from collections import deque
from enum import StrEnum
from typing import NamedTuple

from gossip.system.wall_clock import WallClock
from lb.policy.view import CheckState, ServerName, Servers, ServerView
from lb.status.model import ServerEventRow

MAX_SERVER_EVENTS = 50
"""Events that are remembered. The oldest event is dropped first."""


class ServerState(StrEnum):
    """A server's state as the timeline shows it."""

    UP = "up"
    DOWN = "down"  # a health check or an agent check has failed
    DRAINING = "draining"  # it gets no new requests, but has requests in flight
    DRAINED = "drained"

    @property
    def is_drain(self) -> bool:
        """Whether the server is draining or drained."""
        return self in (ServerState.DRAINING, ServerState.DRAINED)


class ServerEvent(NamedTuple):
    """A server has entered `state`. `at` is in seconds on the monotonic clock."""

    at: float
    server: ServerName
    state: ServerState
    previous: ServerState | None
    reason: str  # why the server is down; otherwise ""

    @property
    def text(self) -> str:
        """The event in words that follow the server's name."""
        if self.state is ServerState.DRAINING:  # "is draining" would suggest a command, also after a crash
            return "gets no new requests"
        if self.state is not ServerState.UP:
            return f"is {self.state}"
        return "is healthy again" if self.previous is ServerState.DOWN else "is back in rotation"

    def row(self, clock: WallClock) -> ServerEventRow:
        """Return the event as the status shows it."""
        return ServerEventRow(
            clock.moment(self.at), str(self.server), self.state.value, self.text, self.reason
        )


def failure_text(server: ServerView) -> str:
    """Return why a server is down, such as "health check failed: Connection refused", or "".

    gossip-lb marks a new or newly deployed server DOWN until it passes a check. That is not a failure.
    """
    if server.check.is_agent_down:
        return "agent check reports it down"
    return f"health check failed: {server.check.reason}" if server.check.has_failed else ""


class ServerHistory:
    """The latest state changes of servers, newest first."""

    def __init__(self) -> None:
        self.events: deque[ServerEvent] = deque(maxlen=MAX_SERVER_EVENTS)
        self._states: dict[ServerName, ServerState] = {}
        self._views: Servers = {}

    def observe(self, servers: Servers, now: float) -> list[ServerEvent]:
        """Record a view of the servers, and return the events since the previous view."""
        before, self._states = self._states, {}
        views, self._views = self._views, servers
        events = []
        for name, server in servers.items():
            previous = before.get(name)
            state = previous if _is_unchanged(views.get(name), server) else _next_state(previous, server)
            if state is None:
                continue
            self._states[name] = state
            if state is previous:
                continue
            if state is ServerState.DOWN:
                events.append(ServerEvent(now, name, state, previous, failure_text(server)))
            elif previous is not None:  # the first state of a server is news only if it is a failure
                events.append(ServerEvent(now, name, state, previous, ""))
        self.events.extendleft(events)
        return events


def _is_unchanged(before: ServerView | None, after: ServerView) -> bool:
    if before is None:
        return False
    return (
        before.traffic is after.traffic and before.check is after.check and before.requests == after.requests
    )


def _next_state(previous: ServerState | None, server: ServerView) -> ServerState | None:
    """Return the state of `server`. It stays `previous` while the server waits for a health check."""
    if server.is_drained:
        # A request at a server that was drained already comes from a client with a sticky cookie.
        is_draining = server.requests and previous is not ServerState.DRAINED
        return ServerState.DRAINING if is_draining else ServerState.DRAINED
    if server.is_down:
        return ServerState.DOWN if failure_text(server) else previous
    return previous if server.check.state is CheckState.PENDING else ServerState.UP
