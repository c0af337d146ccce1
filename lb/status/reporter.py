"""A load balancer at one moment: each server as gossip and as HAProxy see it, the last changes, the wait."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

import trio

from gossip.agent.diagnosis.explain import WallClock, duration
from gossip.agent.http.exposition import Family, single
from lb.decision_log import waits_and_remedies
from lb.haproxy.api import statistics
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.statistics import FULL_THROTTLE
from lb.haproxy.api.traffic import serving, traffic
from lb.haproxy.config.parser import ServerName
from lb.policy.decision import PolicyPhase, Reason, Topic
from lb.policy.plan import Server, ServerKey
from lb.policy.usage import Traffic
from lb.status.recent_changes import ChangeHistory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from gossip.agent.agent import Agent
    from lb.certificates.store import CertificateSet
    from lb.controller import Controller
    from lb.haproxy.api.command_socket import CommandSocket
    from lb.haproxy.api.statistics import ServerStatistics
    from lb.haproxy.sync.applier import ConfigApplier
    from lb.policy.reconciler import PlanStep
    from lb.status.recent_changes import PastChange

HEALTHS = ("UP", "DOWN", "DRAIN", "MAINT", "no check")
"""The first words of HAProxy's states; anything else counts as ``other``."""

GRACE = 10.0
"""Seconds that a new decision may take until HAProxy runs it: reloads are some seconds apart."""


class StatusSources(NamedTuple):
    """Functions that return the parts of the status which other components own."""

    drained: Callable[[], Mapping[str, int]]  # members that an operator has drained, and since when
    drifted: Callable[[], Mapping[str, float]]  # load balancers with another server list, and since when
    failover_blocker: Callable[[], str | None]  # why requests at a hung host cannot be retried
    advice: Callable[[], str]  # how to improve the configuration
    rejected_edit: Callable[[], str | None]  # why HAProxy rejects the operator's edit of haproxy.cfg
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
        self._controller = controller
        self._applier = applier
        self._socket = socket
        self._history = ChangeHistory()
        self._sound_at = trio.current_time()  # when HAProxy was last seen to run what was decided
        self._dashboard = agent.site
        self._sources = sources
        controller.on_decision.append(self._note)

    def _note(self, step: PlanStep, now: float) -> None:
        self._history.note(step, now)
        if self._dashboard is not None:
            self._dashboard.wake()

    async def read(self) -> dict[str, object]:
        """Return everything for the page and for programs."""
        known, error = await self._statistics()
        states = traffic(known)
        controller = self._controller
        clock = WallClock(trio.current_time(), time.time())
        state = controller.decisions.state
        waits_for, remedy = waits_and_remedies(state)
        notes: dict[ServerKey, list[str]] = defaultdict(list)
        for note in controller.decisions.notes:
            if note.topic is Topic.SUSPECT:
                continue  # gossip's own column says so
            notes[note.key].append(f"{note.topic}: {note.detail}" if note.detail else str(note.topic))
        strays, drained = self._strays(known), self._sources.drained()
        servers = (*controller.decisions.plan.servers, *strays)
        for server in servers:
            notes[server.key] += (
                ["drained by an operator"] if server.member in self._sources.drained() else []
            )
            notes[server.key] += ["not in the plan"] if server in strays else []
        return {
            "phase": str(state.phase) if controller.state else "",
            "since": clock.moment(controller.state_since),
            "waits_for": waits_for,
            "remedy": remedy,
            "problem": self.lasting_problem(),
            "unserved": self._unserved(known),
            "on_backup": sorted({name.backend for name, state in states.items() if state is Traffic.BACKUP}),
            "statistics_error": error,
            "refused": controller.decisions.refused(),
            "obstacle": self._sources.failover_blocker() or "",
            "advice": self._sources.advice(),
            "drifted": {name: clock.moment(since) for name, since in sorted(self._sources.drifted().items())},
            "servers": [
                self._row(server, known, states, notes[server.key], clock)
                for server in sorted(servers, key=lambda each: (each.backend, each.name))
            ],
            "changes": [_told(change, clock) for change in self._history.latest],
        }

    def _unserved(self, known: Mapping[ServerName, ServerStatistics]) -> list[str]:
        """Return the backends for which HAProxy has no server that it would send a request to."""
        backends = self._controller.decisions.plan.backends if known or self._controller.state else ()
        return sorted({backend.name for backend in backends} - {name.backend for name in serving(known)})

    def _strays(self, known: Iterable[ServerName]) -> list[Server]:
        """Return the servers that HAProxy has from another plan: an earlier file, or one not replaced yet."""
        decisions = self._controller.decisions
        backends = {backend.name for backend in decisions.plan.backends}
        planned = {ServerName(server.backend, server.name) for server in decisions.plan.servers}
        return [
            Server(name.server, name.server, name.backend, "", 0, 0, 0)
            for name in sorted(known)
            if name.backend in backends
            and name not in planned
            and name.server not in decisions.reserved_names
        ]

    async def collect(self) -> list[Family]:
        """Return the metrics."""
        known, _ = await self._statistics()
        words = Counter(_word(each.status) for each in known.values())
        controller, history = self._controller, self._history
        phase = controller.decisions.state.phase
        held = sum(note.topic is Topic.HELD for note in controller.decisions.notes)
        changes = {reason.value: history.counts[reason] for reason in Reason}
        return [
            Family(
                "gossip_lb_servers",
                "gauge",
                "Servers by HAProxy's verdict.",
                {word: words[word] for word in (*HEALTHS, "other")},
                "haproxy",
            ),
            self._serving_metric(known),
            Family("gossip_lb_changes_total", "counter", "Changes of servers, by reason.", changes, "reason"),
            Family(
                "gossip_lb_phase",
                "gauge",
                "What the balancer does: 1 for its phase.",
                {each.value: int(each is phase) for each in PolicyPhase},
                "phase",
            ),
            single("gossip_lb_held", "gauge", "Servers kept although gossip calls them failed.", held),
            single(
                "gossip_lb_drift",
                "gauge",
                "1 while HAProxy does not run what was decided.",
                int(bool(self.lasting_problem())),
            ),
            single(
                "gossip_lb_config_drift",
                "gauge",
                "Other balancers that have other servers for longer than a change takes.",
                len(self._sources.drifted()),
            ),
            single("gossip_lb_swaps_total", "counter", "Files replaced.", self._applier.swaps),
            single("gossip_lb_decisions_total", "counter", "Decisions to change servers.", history.decisions),
            single(
                "gossip_lb_settle_seconds_total",
                "counter",
                "Seconds from first reports to decisions.",
                history.settled_in,
            ),
        ]

    def _serving_metric(self, known: Mapping[ServerName, ServerStatistics]) -> Family:
        counts = Counter(name.backend for name in serving(known))
        samples = {each.name: counts[each.name] for each in self._controller.decisions.plan.backends}
        return Family("gossip_lb_serving", "gauge", "Servers that get new requests.", samples, "backend")

    def lasting_problem(self) -> str:
        """Return why HAProxy does not run what was decided, unless that is only about to change."""
        if error := self._sources.rejected_edit():
            return f"the file was edited, and haproxy refuses it: {error}"
        now = trio.current_time()
        if not self._applier.problem:
            self._sound_at = now
        return self._applier.problem if now - self._sound_at > GRACE else ""

    async def _statistics(self) -> tuple[Mapping[ServerName, ServerStatistics], str]:
        """Return HAProxy's statistics, or no statistics and the reason."""
        try:
            return await statistics.ask(self._socket), ""
        except HAProxyError as error:
            return {}, str(error)

    def _row(
        self,
        server: Server,
        known: Mapping[ServerName, ServerStatistics],
        states: Mapping[ServerName, Traffic],
        notes: list[str],
        clock: WallClock,
    ) -> dict[str, object]:
        member = self._node.member(server.member)
        status = "none" if member is None else member.status.name.lower()
        name = ServerName(server.backend, server.name)
        found, state = known.get(name), states.get(name)
        changes = [] if member is None else [clock.moment(member.changed_at)]
        changes += [] if found is None else [clock.now - duration(found.unchanged_for)]
        if found and found.is_down and (reason := found.error or found.check):
            notes = [*notes, f"check failed: {reason}"]
        if state in (Traffic.BACKUP, Traffic.STANDBY, Traffic.NO_WEIGHT):  # HAProxy shows these as UP
            notes = [*notes, str(state)]
        if found and found.is_up and found.throttle < FULL_THROTTLE:
            notes = [*notes, f"slow start: {found.throttle}%"]
        return {
            "backend": server.backend,
            "name": server.name,
            "member": server.member,
            "instance": server.instance,
            "address": server.address if server.host else "",
            "gossip": "suspected" if self._node.is_suspect(server.member) else status,
            "haproxy": found.status if found else "",
            "gets_requests": state is not None and state.gets_requests,
            "sessions": found.sessions if found else None,
            "since": max(changes, default=0),
            "notes": notes,
        }


def _told(change: PastChange, clock: WallClock) -> dict[str, object]:
    account = change.account
    return {
        "at": clock.moment(change.at),
        "server": change.server,
        "member": account.change.member,
        "what": change.what,
        "reason": str(account.change.reason),
        "successor": account.change.successor,
        "said_by": list(account.said_by),
        "after": duration(account.seconds),
    }


def _word(status: str) -> str:
    return next((word for word in HEALTHS if status.startswith(word)), "other")
