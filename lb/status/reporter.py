"""Builds the load balancer's status and metrics, with the health of each backend first.

The status combines three views: HAProxy's statistics, the policy's decisions, and the member list. It is
built on request. Only the timeline and the rates need the past, so `StatusReporter.observe` receives the
statistics that the daemon polls anyway.
"""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

import trio
from msgspec import to_builtins

from gossip.agent.batches import collect_in_batches
from gossip.agent.diagnosis.explain import MILLISECONDS, WallClock, duration
from gossip.agent.diagnosis.hold_history import hold_rows
from gossip.agent.http.exposition import Family, single
from gossip.drain.health_query import HEALTH, HealthLine, Severity, encode_health
from gossip.drain.holds import Phase, holds_in
from gossip.errors import LocalProtocolError
from gossip.ipc.overview_bodies import as_json_object
from lb.decision_log import waits_and_remedies
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.poller import Sample
from lb.haproxy.api.statistics import FULL_THROTTLE
from lb.haproxy.api.traffic import traffic
from lb.haproxy.config.parser import ServerName
from lb.offload import offload
from lb.policy.decision import PolicyPhase, Reason, Topic
from lb.policy.plan import Server, ServerKey
from lb.policy.rules import DrainReason
from lb.policy.usage import Traffic
from lb.status.backends import BackendHealth, backend_health, counted, headline, shares
from lb.status.certificates import CertificateReport, certificate_metrics, certificate_report
from lb.status.recent_changes import ChangeHistory
from lb.status.server_detail import IN_HAPROXY, DrainCause, drain_cause, drain_text
from lb.status.server_history import ServerEvent, ServerHistory, ServerState, failure_text, server_state

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence, Set

    from gossip.agent.agent import Agent
    from gossip.ipc.overview_bodies import HoldOverview
    from gossip.serf.queries import IncomingQuery
    from lb.certificates.store import CertificateSet
    from lb.controller import Controller
    from lb.haproxy.api.command_socket import CommandSocket
    from lb.haproxy.api.statistics import ServerStatistics
    from lb.haproxy.sync.applier import ConfigApplier
    from lb.policy.plan import Plan
    from lb.policy.reconciler import PlanStep
    from lb.status.recent_changes import PastChange

    Statistics = Mapping[ServerName, ServerStatistics]

log = logging.getLogger("lb")

HEALTHS = ("UP", "DOWN", "DRAIN", "MAINT", "no check")
"""The beginnings of HAProxy's status texts that have a metric label. Any other status counts as ``other``."""
NO_STATISTICS = HealthLine(Severity.UNKNOWN, "HAProxy does not respond")
_DRAIN_NOTES = (Topic.DRAINING.value, DrainReason.DRAINED.value)
_DRAINED = (ServerState.DRAINING, ServerState.DRAINED)


class _Snapshot(NamedTuple):
    """HAProxy's statistics, and what follows from them for each server."""

    rows: Statistics
    traffic: Mapping[ServerName, Traffic]
    shares: Mapping[ServerName, float]
    on_backup: Set[str]  # the backends that use backup servers


class StatusSources(NamedTuple):
    """Functions that return the parts of the status which other components own."""

    drained: Callable[[], Mapping[str, int]]  # members that an operator has drained, and since when
    drifted: Callable[[], Mapping[str, float]]  # load balancers with another server list, and since when
    failover_blocker: Callable[[], str | None]  # why requests at a hung host cannot be retried
    advice: Callable[[], str]  # how to improve the configuration
    routes: Callable[[], Mapping[str, str]] = dict  # the backend of each route
    certificates: Callable[[], CertificateSet | None] = lambda: None  # None without a certificate directory


class StatusReporter:
    """Reports on the load balancer next to `agent`, and wakes the dashboard after each decision."""

    def __init__(
        self,
        agent: Agent,
        controller: Controller,
        applier: ConfigApplier,
        socket: CommandSocket,
        sources: StatusSources,
    ) -> None:
        self._node = agent.driver.node
        self._queries = agent.queries
        self._holds = agent.cases.holds
        self._controller = controller
        self._applier = applier
        self._socket = socket
        self._changes = ChangeHistory()
        self._servers = ServerHistory()
        self._latest = Sample(None, {})
        self._dashboard = agent.site
        self._sources = sources
        controller.on_decision.append(self._record_decision)
        agent.queries.respondents.append(self._respond)

    def observe(self, sample: Sample) -> None:
        """Record a sample of HAProxy's statistics for the timeline, the rates and ``gossip top``."""
        previous, self._latest = self._latest, sample
        if sample.servers is previous.servers:
            return
        now, rows = trio.current_time(), sample.servers
        backends = set(self._backend_names())
        events = self._servers.observe({n: row for n, row in rows.items() if n.backend in backends}, now)
        if events:
            self._log_events(events)
            self._wake_dashboard()

    async def read(self) -> dict[str, object]:
        """Return the status, as ``/v1/lb`` serves it."""
        rows, error = await self._statistics()
        controller = self._controller
        clock = WallClock(trio.current_time(), time.time())
        snapshot = await offload(len(rows), _take_snapshot, rows)
        servers = await self._server_rows(snapshot, clock)
        backends = await offload(len(rows), backend_health, self._backend_names(), rows)
        refused = await offload(len(servers), controller.decisions.refused)
        state = controller.decisions.state
        waits_for, remedy = waits_and_remedies(state)
        holds, certificates = hold_rows(self._node.members()), self._certificates()
        others = _other_problems(holds, certificates)
        severity, text = NO_STATISTICS if error else headline(backends, others)
        return {
            "severity": severity.value,
            "headline": text,
            "backends": [self._backend_row(backend, is_known=not error) for backend in backends],
            "holds": [as_json_object(hold) for hold in holds],
            "certificates": to_builtins(certificates),
            "phase": str(state.phase) if controller.state else "",
            "since": clock.moment(controller.state_since),
            "waits_for": waits_for,
            "remedy": remedy,
            "problem": self._applier.status.fault(trio.current_time()),
            "frozen_because": str(self._applier.freeze or ""),
            "unserved": sorted(
                each.name for each in backends if not each.serving and (rows or controller.state)
            ),
            "on_backup": sorted(snapshot.on_backup),
            "statistics_error": error,
            "refused": refused,
            "obstacle": self._sources.failover_blocker() or "",
            "advice": self._sources.advice(),
            "drifted": {name: clock.moment(since) for name, since in sorted(self._sources.drifted().items())},
            "servers": servers,
            "changes": [_change_row(change, clock) for change in self._changes.latest],
            "server_events": [_event_row(event, clock) for event in self._servers.events],
            "hold_events": [as_json_object(event) for event in self._holds.events(clock.moment)],
        }

    async def collect(self) -> list[Family]:
        """Return the metrics."""
        rows, _ = await self._statistics()
        families = _backend_metrics(await offload(len(rows), backend_health, self._backend_names(), rows))
        if (found := self._sources.certificates()) is not None:
            families += certificate_metrics(
                found, certificate_report(found, self._sources.routes(), time.time())
            )
        counts = _count_statuses(rows)
        families.append(
            Family("gossip_lb_servers", "gauge", "Servers by their status in HAProxy.", counts, "haproxy")
        )
        return families + self._policy_metrics()

    def _policy_metrics(self) -> list[Family]:
        decisions, history = self._controller.decisions, self._changes
        held = sum(note.topic is Topic.HELD for note in decisions.notes)
        changes = {reason.value: history.counts[reason] for reason in Reason}
        return [
            Family("gossip_lb_changes_total", "counter", "Changes of servers, by reason.", changes, "reason"),
            Family(
                "gossip_lb_phase",
                "gauge",
                "1 for the current state of the load balancer, and 0 for the other states.",
                {each.value: int(each is decisions.state.phase) for each in PolicyPhase},
                "phase",
            ),
            single(
                "gossip_lb_held", "gauge", "Servers that are kept although their members have failed.", held
            ),
            single(
                "gossip_lb_drift",
                "gauge",
                "1 while HAProxy is not running the desired configuration.",
                int(bool(self._applier.status.fault(trio.current_time()))),
            ),
            single(
                "gossip_lb_config_drift",
                "gauge",
                "Other load balancers whose server list has differed for longer than a change takes.",
                len(self._sources.drifted()),
            ),
            single("gossip_lb_swaps_total", "counter", "Updates of haproxy.cfg.", self._applier.swaps),
            single("gossip_lb_decisions_total", "counter", "Decisions to change servers.", history.decisions),
            single(
                "gossip_lb_settle_seconds_total",
                "counter",
                "Total seconds from the first report of a change to the decision.",
                history.settled_in,
            ),
        ]

    def _record_decision(self, step: PlanStep, now: float) -> None:
        self._changes.record(step, now)
        self._wake_dashboard()

    def _wake_dashboard(self) -> None:
        if self._dashboard is not None:
            self._dashboard.wake()

    def _respond(self, query: IncomingQuery) -> None:
        """Respond to ``gossip top`` with the health of each backend."""
        if query.name != HEALTH:
            return
        lines = [backend.line for backend in backend_health(self._backend_names(), self._latest.servers)]
        lines = sorted(lines + _other_problems((), self._certificates()), key=lambda line: line.severity.rank)
        if self._latest.worker is None:
            lines = [NO_STATISTICS]
        with suppress(LocalProtocolError):  # the query has expired, and the client will repeat it
            self._queries.respond(query, encode_health(lines))

    def _log_events(self, events: Sequence[ServerEvent]) -> None:
        """Log the events that HAProxy does not log, or whose lines gossip-lb relays only at debug level."""
        has_drains = any(event.state in _DRAINED for event in events)
        servers = self._controller.decisions.plan.servers if has_drains else ()
        planned = {ServerName(each.backend, each.name): each for each in servers}
        for event in events:
            extra = {"event": "lb.health", "server": str(event.server)}
            if event.state is ServerState.DOWN and event.previous is not ServerState.UP:
                log.warning("server fails its health check", extra=extra | {"reason": event.reason})
            elif event.state in _DRAINED and event.previous not in _DRAINED:
                server = planned.get(event.server)
                if server is not None and self._drain_cause(server) is None:
                    log.info("server was drained in haproxy", extra=extra)

    async def _statistics(self) -> tuple[Statistics, str]:
        """Return HAProxy's current statistics and "", or no statistics and the error."""
        try:
            return await statistics.ask(self._socket), ""
        except HAProxyError as error:
            return {}, str(error)

    def _backend_names(self) -> list[str]:
        return [backend.name for backend in self._controller.decisions.plan.backends]

    def _certificates(self) -> CertificateReport | None:
        found = self._sources.certificates()
        return None if found is None else certificate_report(found, self._sources.routes(), time.time())

    def _backend_row(self, backend: BackendHealth, *, is_known: bool) -> dict[str, object]:
        severity, text = backend.line if is_known else (Severity.UNKNOWN, f"{backend.name}: health unknown")
        rates = self._servers.rates(backend.name) if is_known and backend.serving else None
        return {
            "name": backend.name,
            "severity": severity.value,
            "summary": text,
            "servers": backend.servers,
            "healthy": backend.healthy,
            "drained": backend.drained,
            "down": backend.down,
            "serving": backend.serving,
            "routes": sorted(route for route, name in self._sources.routes().items() if name == backend.name),
            "responses_per_second": rates and rates.responses,
            "errors_per_second": rates and rates.errors,
        }

    def _unplanned(self, names: Iterable[ServerName], plan: Plan) -> list[Server]:
        """Return the servers that HAProxy still has from an earlier plan or an earlier haproxy.cfg."""
        backends, reserved = (
            {backend.name for backend in plan.backends},
            self._controller.decisions.reserved_names,
        )
        planned = {(server.backend, server.name) for server in plan.servers}
        return [
            Server(name.server, name.server, name.backend, "", 0, 0, 0)
            for name in names
            if name.backend in backends
            and (name.backend, name.server) not in planned
            and name.server not in reserved
        ]

    async def _server_rows(self, snapshot: _Snapshot, clock: WallClock) -> list[dict[str, object]]:
        decisions = self._controller.decisions
        notes: dict[ServerKey, list[str]] = defaultdict(list)
        for note in decisions.notes:
            if note.topic is not Topic.SUSPECT:  # the key "gossip" shows a suspicion
                notes[note.key].append(f"{note.topic}: {note.detail}" if note.detail else str(note.topic))
        unplanned, drained = self._unplanned(snapshot.rows, decisions.plan), self._sources.drained()
        servers = sorted((*decisions.plan.servers, *unplanned), key=attrgetter("backend", "name"))
        for server in servers:
            if server.member in drained:
                notes[server.key].append(DrainReason.DRAINED.value)
        for server in unplanned:
            notes[server.key].append("not in the plan")
        await trio.lowlevel.checkpoint()
        return await collect_in_batches(
            self._server_row(server, snapshot, notes.get(server.key, []), clock) for server in servers
        )

    def _server_row(
        self, server: Server, snapshot: _Snapshot, notes: list[str], clock: WallClock
    ) -> dict[str, object]:
        member = self._node.member(server.member)
        status = "none" if member is None else member.status.name.lower()
        name = ServerName(server.backend, server.name)
        row, state = snapshot.rows.get(name), snapshot.traffic.get(name)
        changes = [] if member is None else [clock.moment(member.changed_at)]
        changes += [] if row is None else [clock.now - duration(row.unchanged_for)]
        if state in (Traffic.BACKUP, Traffic.STANDBY, Traffic.NO_WEIGHT):  # HAProxy shows these as UP
            notes = [*notes, str(state)]
        if row and row.is_up and row.throttle < FULL_THROTTLE:
            notes = [*notes, f"slow start: {row.throttle}%"]
        detail = "; ".join(self._details(server, row, notes, clock) if row else notes)
        if row and row.is_down and (reason := row.error or row.check):
            notes = [*notes, f"check failed: {reason}"]
        return {
            "backend": server.backend,
            "name": server.name,
            "member": server.member,
            "instance": server.instance,
            "address": server.address if server.host else "",
            "gossip": "suspected" if self._node.is_suspect(server.member) else status,
            "haproxy": row.status if row else "",
            "gets_requests": state is not None and state.gets_requests,
            "sessions": row.sessions if row else None,
            "weight": row.weight if row else None,
            "share": snapshot.shares.get(name, 0.0),
            "since": max(changes, default=0),
            "notes": notes,
            "detail": detail,
        }

    def _details(
        self, server: Server, row: ServerStatistics, notes: list[str], clock: WallClock
    ) -> list[str]:
        """Return `notes` for operators: with the progress of a drain, and the reason why a server is down."""
        state = server_state(row)
        if row.is_down:
            return [failure_text(row) if state else "waiting for a health check", *notes]
        if state not in _DRAINED or not server.host:  # a server without a host is not in the plan
            return notes
        cause = self._drain_cause(server) or IN_HAPROXY
        seconds = row.unchanged_for if cause.since is None else (clock.now - cause.since) / MILLISECONDS
        return [
            drain_text(cause, row.sessions, seconds),
            *(note for note in notes if note not in _DRAIN_NOTES),
        ]

    def _drain_cause(self, server: Server) -> DrainCause | None:
        member = self._node.member(server.member)
        return drain_cause(
            server,
            () if member is None else holds_in(member.tags),
            self._sources.drained().get(server.member),
            self._controller.decisions.draining.get(server.key),
        )


def _take_snapshot(rows: Statistics) -> _Snapshot:
    states = traffic(rows)
    on_backup = {name.backend for name, state in states.items() if state is Traffic.BACKUP}
    return _Snapshot(rows, states, shares(rows), on_backup)


def _count_statuses(rows: Statistics) -> dict[str, int]:
    """Return the number of servers for each metric label."""
    counts = dict.fromkeys((*HEALTHS, "other"), 0)
    for status, count in Counter(row.status for row in rows.values()).items():
        counts[_status_label(status)] += count
    return counts


def _other_problems(
    holds: Iterable[HoldOverview], certificates: CertificateReport | None
) -> list[HealthLine]:
    """Return the problems for the headline that are not about the servers of one backend."""
    failed = sum(hold.phase == Phase.FAILED for hold in holds)
    lines = [HealthLine(Severity.WARNING, counted(failed, "failed deploy"))] if failed else []
    return lines + (certificates.warnings() if certificates else [])


def _backend_metrics(backends: Sequence[BackendHealth]) -> list[Family]:
    gauges = (
        ("gossip_lb_backend_healthy_servers", "Servers that are neither down nor drained.", "healthy"),
        ("gossip_lb_backend_down_servers", "Servers that HAProxy has marked DOWN.", "down"),
        ("gossip_lb_backend_servers", "All servers, including those that are down or drained.", "servers"),
        ("gossip_lb_serving", "Servers that get new requests.", "serving"),
    )
    return [
        Family(name, "gauge", text, {each.name: getattr(each, count) for each in backends}, "backend")
        for name, text, count in gauges
    ]


def _change_row(change: PastChange, clock: WallClock) -> dict[str, object]:
    details = change.details
    return {
        "at": clock.moment(change.at),
        "server": change.server,
        "member": details.change.member,
        "what": change.what,
        "reason": str(details.change.reason),
        "successor": details.change.successor,
        "said_by": list(details.said_by),
        "after": duration(details.seconds),
    }


def _event_row(event: ServerEvent, clock: WallClock) -> dict[str, object]:
    return {
        "at": clock.moment(event.at),
        "server": str(event.server),
        "state": event.state.value,
        "text": event.text,
        "reason": event.reason,
    }


def _status_label(status: str) -> str:
    return next((label for label in HEALTHS if status.startswith(label)), "other")
