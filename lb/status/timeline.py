"""Records what has happened to servers and backends, and logs when clients get errors.

The timeline follows the poll that the daemon runs anyway.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence

import trio

from gossip.settings.duration import Seconds
from lb.controller import Controller
from lb.haproxy.api.observer import WorkerObserver
from lb.policy.decision import PlanStep
from lb.policy.view import Servers, WorkerView
from lb.status.backends import BackendHealth
from lb.status.outages import OutageEvent, OutageKind, Outages
from lb.status.recent_changes import ChangeHistory
from lb.status.server_history import MAX_SERVER_EVENTS, ServerEvent, ServerHistory, ServerState
from lb.system.offload import offload

log = logging.getLogger("lb")

OUTAGE_CHECK_INTERVAL = 0.9
"""Minimum seconds between two checks for outages. It is just below the interval of an idle poll."""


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
