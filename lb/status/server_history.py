"""Turns successive samples of HAProxy's statistics into timeline events and response rates. No I/O.

The samples come from a poll that the daemon runs anyway, so the timeline is complete even if nobody looks.
"""

from __future__ import annotations

from collections import Counter, deque
from enum import StrEnum
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from lb.haproxy.api.statistics import FIRST_CHECK

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lb.haproxy.api.statistics import ServerStatistics
    from lb.haproxy.config.parser import ServerName

MAX_SERVER_EVENTS = 50
"""Events that are remembered. The oldest event is dropped first."""
RATE_WINDOW = 10.0
"""Seconds over which response rates are averaged."""
_NOT_FAILED = ("", FIRST_CHECK, "L4OK", "L6OK", "L7OK", "L7OKC", "PROCOK")
"""The values of ``check_status`` which show that no health check has failed."""
_CHECK_FAILURES = {
    "L7STS": "wrong HTTP status",
    "L4TOUT": "connection timed out",
    "L7TOUT": "response timed out",
}
"""Words for the values of ``check_status`` that HAProxy may report without a description."""
_STATE_FIELDS = attrgetter("status", "check", "sessions")
"""Returns the fields of a row on which `server_state` depends."""


class ServerState(StrEnum):
    """A server's state as the timeline shows it."""

    UP = "up"
    DOWN = "down"  # a health check or an agent check has failed
    DRAINING = "draining"  # it gets no new requests, but has requests in flight
    DRAINED = "drained"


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
        if self.state is not ServerState.UP:
            return f"is {self.state}"
        return "is healthy again" if self.previous is ServerState.DOWN else "is back in rotation"


class Rates(NamedTuple):
    """HTTP responses per second from the servers of one backend, and how many of them have status 5xx."""

    responses: float
    errors: float


class _Totals(NamedTuple):
    """The responses and 5xx responses that were counted until `at`, by backend."""

    at: float
    responses: Counter[str]
    errors: Counter[str]


def server_state(row: ServerStatistics) -> ServerState | None:
    """Return the state of a server, or None while the server waits for the result of a health check.

    gossip-lb marks a new or newly deployed server DOWN until it passes a check. That is not a failure.
    """
    if row.status.startswith(("DRAIN", "MAINT", "NOLB")):
        return ServerState.DRAINING if row.sessions else ServerState.DRAINED
    if row.is_down:
        return ServerState.DOWN if "agent" in row.status or row.check not in _NOT_FAILED else None
    return None if row.check == FIRST_CHECK else ServerState.UP


def failure_text(row: ServerStatistics) -> str:
    """Return why a server is down, such as "health check failed: Connection refused"."""
    if "agent" in row.status:
        return "agent check reports it down"
    return f"health check failed: {row.error or _CHECK_FAILURES.get(row.check, row.check)}"


class ServerHistory:
    """The latest state changes of servers, newest first, and the response rates of backends."""

    def __init__(self) -> None:
        self.events: deque[ServerEvent] = deque(maxlen=MAX_SERVER_EVENTS)
        self._states: dict[ServerName, ServerState] = {}
        self._rows: Mapping[ServerName, ServerStatistics] = {}
        self._totals: deque[_Totals] = deque()  # oldest first; covers `RATE_WINDOW`

    def observe(self, rows: Mapping[ServerName, ServerStatistics], now: float) -> list[ServerEvent]:
        """Record a sample of the servers, and return the events since the previous sample."""
        events, known = [], 0
        responses: Counter[str] = self._totals[-1].responses.copy() if self._totals else Counter()
        errors: Counter[str] = self._totals[-1].errors.copy() if self._totals else Counter()
        for name, row in rows.items():
            before = self._rows.get(name)
            known += before is not None
            has_changed = before is None or _STATE_FIELDS(before) != _STATE_FIELDS(row)
            if has_changed and (event := self._update_state(name, row, now)):
                events.append(event)
            if row.responses is not None and (before is None or before.responses != row.responses):
                responses[name.backend] += _increase((before or row).responses or 0, row.responses)
                errors[name.backend] += _increase((before or row).errors, row.errors)
        if known < len(self._rows):
            self._states = {name: state for name, state in self._states.items() if name in rows}
        self._rows = rows
        self._add_totals(_Totals(now, responses, errors))
        self.events.extendleft(events)
        return events

    def rates(self, backend: str) -> Rates | None:
        """Return the recent rates of `backend`, or None if it has no HTTP servers or too few samples."""
        if not self._totals:
            return None
        first, last = self._totals[0], self._totals[-1]
        if first.at == last.at or backend not in last.responses:
            return None
        seconds = last.at - first.at
        return Rates(
            round((last.responses[backend] - first.responses[backend]) / seconds, 1),
            round((last.errors[backend] - first.errors[backend]) / seconds, 1),
        )

    def _update_state(self, name: ServerName, row: ServerStatistics, now: float) -> ServerEvent | None:
        previous, state = self._states.get(name), server_state(row)
        is_sticky_client = state is ServerState.DRAINING and previous is ServerState.DRAINED
        if state is None or state is previous or is_sticky_client:
            return None
        self._states[name] = state
        if state is ServerState.DOWN:
            return ServerEvent(now, name, state, previous, failure_text(row))
        # The first state of a server is news only if it is a failure.
        return None if previous is None else ServerEvent(now, name, state, previous, "")

    def _add_totals(self, totals: _Totals) -> None:
        self._totals.append(totals)
        while len(self._totals) > 1 and self._totals[1].at <= totals.at - RATE_WINDOW:
            self._totals.popleft()


def _increase(before: int, after: int) -> int:
    """Return how much a counter has grown. A reload of HAProxy resets its counters to 0."""
    return after - before if after >= before else after
