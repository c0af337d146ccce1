"""Records what has happened to servers and backends, and logs when clients get errors.

The timeline follows the poll that the daemon runs anyway.

`Outages` notices, without I/O, when the clients of a backend begin and cease to get errors.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

import trio
from msgspec import Struct

from gossip.settings.duration import Seconds
from lb.controller import Controller
from lb.haproxy.api.observer import WorkerObserver
from lb.policy.decision import PlanStep
from lb.policy.view import Servers, WorkerView
from lb.status.backends import ERROR_TAIL, BackendHealth
from lb.status.recent_changes import ChangeHistory
from lb.status.server_history import MAX_SERVER_EVENTS, ServerEvent, ServerHistory, ServerState
from lb.system.offload import offload

log = logging.getLogger("lb")

OUTAGE_CHECK_INTERVAL = 0.9
"""Minimum seconds between two checks for outages. It is just below the interval of an idle poll."""

CONFIRMATION_TIME = 0.5
"""Seconds for which an outage must last before it is reported.

HAProxy sends a maintenance page a moment before gossip-lb knows that the reload has succeeded.
"""
RECOVERY_TIME = 5.0
"""Seconds for which a backend must work before its outage ends. A rate near the threshold is one outage."""


class OutageKind(Enum):
    """What has happened to a backend."""

    NO_SERVER = auto()
    ERRORS = auto()
    ENDED = auto()


class OutageEvent(NamedTuple):
    """An outage of `backend` has begun, changed its kind, or ended. It began at `since`."""

    kind: OutageKind
    backend: BackendHealth
    since: float


class _Outage(Struct):
    since: float
    seen_at: float
    no_server_at: float = -math.inf  # when the backend was last seen without a server
    reported: OutageKind | None = None


class Outages:
    """The outages in progress. Times are in seconds on the monotonic clock."""

    def __init__(self) -> None:
        self._outages: dict[str, _Outage] = {}
        self._have_served: set[str] = set()

    def since(self, backend: str) -> float | None:
        """Return when the outage of `backend` began, or None if it has none."""
        outage = self._outages.get(backend)
        return None if outage is None else outage.since

    def observe(self, backends: Iterable[BackendHealth], now: float) -> list[OutageEvent]:
        """Record the health of `backends`, and return each outage that has begun, changed or ended."""
        return [event for backend in backends if (event := self._update(backend, now)) is not None]

    def _update(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        if backend.serving:
            self._have_served.add(backend.name)
        kind = self._kind_of(backend)
        if kind is None:
            return self._recover(backend, now)
        outage = self._outages.setdefault(backend.name, _Outage(now, now))
        outage.seen_at = now
        if kind is OutageKind.NO_SERVER:
            outage.no_server_at = now
        if kind is outage.reported or now < outage.since + CONFIRMATION_TIME:
            return None
        if outage.reported is OutageKind.NO_SERVER and now < outage.no_server_at + ERROR_TAIL:
            return None  # the recent errors may all be from the time without a server
        outage.reported = kind
        return OutageEvent(kind, backend, outage.since)

    def _recover(self, backend: BackendHealth, now: float) -> OutageEvent | None:
        outage = self._outages.get(backend.name)
        if outage is None or (outage.reported and now < outage.seen_at + RECOVERY_TIME):
            return None
        del self._outages[backend.name]
        return OutageEvent(OutageKind.ENDED, backend, outage.since) if outage.reported else None

    def _kind_of(self, backend: BackendHealth) -> OutageKind | None:
        # A new backend that waits for its first server has no outage, until clients get errors.
        is_needed = backend.name in self._have_served or backend.is_failing
        if backend.is_unserved and is_needed:
            return OutageKind.NO_SERVER
        return OutageKind.ERRORS if backend.is_failing or backend.failing else None


class Timeline:
    """Listens to `controller` and `observer`, and calls `on_change` when it has recorded something."""

    def __init__(
        self,
        controller: Controller,
        observer: WorkerObserver,
        backends: Callable[[WorkerView], Awaitable[Sequence[BackendHealth]]],
        on_change: Callable[[], None],
    ) -> None:
        self.changes = ChangeHistory()
        self.servers = ServerHistory()
        self.outages = Outages()
        self._controller = controller
        self._backends = backends
        self._on_change = on_change
        self._recorded: Servers = {}  # the servers that `servers` has last seen
        self._next_outage_check = -math.inf
        controller.on_decision.append(self._record_decision)
        observer.listeners.append(self._observe)

    async def _observe(self, view: WorkerView) -> None:
        """Record a poll of HAProxy for the timeline and the log."""
        if view.identity is None:
            return  # `lb.haproxy.process.outage_monitor` reports a failed poll
        now = trio.current_time()
        if view.servers is not self._recorded:
            self._recorded, managed = view.servers, self._controller.decisions.plan.backend_by_name
            servers = {name: server for name, server in view.servers.items() if name.backend in managed}
            events = await offload(len(servers), self.servers.observe, servers, now)
            if events:
                self._log_events(events[:MAX_SERVER_EVENTS])
                self._on_change()
        if now >= self._next_outage_check:
            self._next_outage_check = now + OUTAGE_CHECK_INTERVAL
            for outage in self.outages.observe(await self._backends(view), now):
                _log_outage(outage, now)
                self._on_change()

    def _log_events(self, events: Sequence[ServerEvent]) -> None:
        """Log failed health checks and manual drains. HAProxy's own log may go elsewhere."""
        decisions = self._controller.decisions
        for event in events:
            extra = {"event": "lb.health", "server": str(event.server)}
            if event.state is ServerState.DOWN:
                log.warning("server fails its health check", extra=extra | {"reason": event.reason})
            elif event.state.is_drain and event.previous is not None and not event.previous.is_drain:
                server = decisions.plan.server_by_name.get(event.server)
                if server is not None and not decisions.exclusions(server.key):
                    log.info("server was drained in haproxy", extra=extra)

    def _record_decision(self, step: PlanStep, now: float) -> None:
        self.changes.record(step, now)
        self._on_change()


def _log_outage(outage: OutageEvent, now: float) -> None:
    extra: dict[str, object] = {"event": "lb.outage", "backend": outage.backend.name}
    if outage.kind is OutageKind.ENDED:
        log.info("backend has recovered", extra=extra | {"for": Seconds(now - outage.since)})
        return
    extra |= {"reason": outage.backend.line.text, "do": "run 'gossip-lb status'"}
    if outage.kind is OutageKind.NO_SERVER:
        log.warning("backend has no server in rotation", extra=extra)
    else:
        log.warning("requests are failing", extra=extra)
