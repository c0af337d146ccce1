"""Describes each server: its state, its errors, why it gets no requests, and what ends that."""

from __future__ import annotations

import shlex
import time
from collections import defaultdict
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from gossip.agent.diagnosis.explain import MILLISECONDS, WallClock, duration
from gossip.drain.health_query import HealthLine, Severity, percent
from gossip.drain.holds import Kind, Phase, holds_in
from lb.policy.decision import Topic
from lb.policy.error_rate import is_failing
from lb.policy.holds import covers, release_of
from lb.policy.plan import Server
from lb.policy.rules import DrainReason, WaitReason
from lb.policy.view import FULL_WEIGHT, Responses, Traffic
from lb.status.backends import counted, error_ratio, shares
from lb.status.server_history import failure_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from gossip.drain.holds import Hold
    from gossip.serf.node import SerfNode
    from lb.policy.decision import Note
    from lb.policy.error_rate import ErrorRates
    from lb.policy.plan import ServerKey
    from lb.policy.reconciler import Reconciler
    from lb.policy.view import Servers, ServerView

NOT_PLANNED = "not in the plan"
_UNITS = (("day", 86_400), ("hour", 3600), ("minute", 60))
_KEPT: Mapping[str, str] = {
    WaitReason.LAST: "kept, because its backend has too few other working servers",
    WaitReason.ISOLATED: "kept, because this load balancer has lost contact with the cluster",
    WaitReason.MINORITY: "kept, because most of the cluster is unreachable",
    WaitReason.DISPUTED: "kept: its agent has failed, but the server passes its health check",
    WaitReason.UNCONFIRMED: "kept until a health check confirms that the server has failed",
    WaitReason.SILENT: "kept for now: its host does not respond, but may only be cut off",
    WaitReason.MOVING: "kept until its new address accepts connections",
}
"""Why a server that would be drained or removed is not."""
_SHOWN_AS_UP = (Traffic.BACKUP, Traffic.STANDBY, Traffic.NO_WEIGHT)


class DrainCause(NamedTuple):
    """Who or what has drained a server. `since` is in milliseconds since 1970, or None if it is unknown."""

    text: str
    since: int | None = None


IN_HAPROXY = DrainCause("by a command or check in HAProxy")


class ServerRows:
    """Describes the `servers` of one view. `drained` has the members that an operator has drained.

    `now` is in seconds on the monotonic clock.
    """

    def __init__(
        self,
        node: SerfNode,
        decisions: Reconciler,
        drained: Mapping[str, int],
        servers: Servers,
        rates: ErrorRates,
        now: float,
    ) -> None:
        self._node = node
        self._decisions = decisions
        self._drained = drained
        self._servers = servers
        self._shares = shares(servers)
        self._rates = rates
        self._now = now
        self._clock = WallClock(now, time.time())
        self._notes: dict[ServerKey, list[Note]] = defaultdict(list)
        for note in decisions.notes:
            if note.topic is not Topic.SUSPECT:  # the key "gossip" shows a suspicion
                self._notes[note.key].append(note)

    def all_servers(self) -> list[Server]:
        """Return the planned servers, and those that HAProxy still has from an earlier configuration."""
        plan, reserved = self._decisions.plan, self._decisions.reserved_names
        backends = {backend.name for backend in plan.backends}
        unplanned = [
            Server(name.server, name.server, name.backend, "", 0, 0, 0)
            for name in self._servers.keys() - {server.full_name for server in plan.servers}
            if name.backend in backends and name.server not in reserved
        ]
        return sorted((*plan.servers, *unplanned), key=attrgetter("backend", "name"))

    def row(self, server: Server) -> dict[str, object]:
        """Return one entry of ``servers`` in the status."""
        member, view = self._node.member(server.member), self._servers.get(server.full_name)
        status = "none" if member is None else member.status.name.lower()
        changes = [] if member is None else [self._clock.moment(member.changed_at)]
        changes += [] if view is None else [self._clock.now - duration(view.unchanged_for)]
        return {
            "backend": server.backend,
            "name": server.name,
            "member": server.member,
            "instance": server.instance,
            "address": server.address if server.host else "",
            "release": self._release(server),
            "gossip": "suspected" if self._node.is_suspect(server.member) else status,
            "haproxy": view.status if view else "",
            "traffic": view.traffic.value if view else "",
            "gets_requests": view is not None and view.traffic.gets_requests,
            "sessions": view.requests if view else None,
            "weight": view.weight if view else None,
            "share": self._shares.get(server.full_name, 0.0),
            **error_fields(self._recent(server, view)),
            "since": max(changes, default=0),
            "notes": self._note_codes(server, view),
            "detail": "; ".join(self._details(server, view)),
        }

    def line(self, server: Server) -> HealthLine:
        """Return one statement about `server` for its own host, such as "shop: gets 25% of the requests"."""
        view = self._servers.get(server.full_name)
        details = self._details(server, view)
        if view is not None and view.traffic.gets_requests:
            severity, text = Severity.OK, f"gets {self._shares[server.full_name]:.3g}% of the requests"
        else:
            severity, text = Severity.WARNING, "gets no requests"
        if release := self._release(server):
            details.append(f"release {release}")
        if is_failing(recent := self._recent(server, view) or Responses()):
            severity = Severity.CRITICAL
            details.insert(0, f"{percent(error_ratio(recent))} of its recent requests failed")
        return HealthLine(severity, "; ".join([f"{server.backend} at {server.address}: {text}", *details]))

    def drain_cause(self, server: Server) -> DrainCause | None:
        """Return why gossip-lb keeps requests away from `server`, or None if it does not."""
        if (drained_at := self._drained.get(server.member)) is not None:
            undo = shlex.join(("gossip-lb", "undrain", server.member))
            return DrainCause(f"by an operator (to undo: {undo})", drained_at)
        for hold in holds_of(server, self._node, self._decisions):
            if hold.is_out:
                deploy = "a failed deploy" if hold.phase is Phase.FAILED else "a deploy"
                return DrainCause(f"by {deploy if hold.kind is Kind.DEPLOY else 'gossip drain'}", hold.since)
        reason = self._decisions.draining.get(server.key)
        return None if reason is None else DrainCause(f"because {reason.value}")

    def _release(self, server: Server) -> str:
        member = self._node.member(server.member)
        return "" if member is None else release_of(server.backend, member.tags, self._decisions.config)

    def _recent(self, server: Server, view: ServerView | None) -> Responses | None:
        if view is None or view.responses is None:
            return None
        return self._rates.recent(server.full_name, self._now)

    def _note_codes(self, server: Server, view: ServerView | None) -> list[str]:
        """Return the notes in the short form that programs may match, such as "held: disputed"."""
        notes = [_note_code(note) for note in self._notes.get(server.key, ())]
        if server.member in self._drained:
            notes.append(DrainReason.DRAINED.value)
        notes += _plain_notes(server, view)
        if view is not None and view.is_down and (reason := view.check.reason or view.check.code):
            notes.append(f"check failed: {reason}")
        return notes

    def _details(self, server: Server, view: ServerView | None) -> list[str]:
        """Return the notes for operators: why the server is down or drained, and why it is kept."""
        details = []
        if view is not None and view.is_down:
            details.append(failure_text(view) or "waiting for a health check")
        elif view is not None and view.check.has_timed_out and view.is_usable:
            details.append("busy: its health check times out, but it is kept in rotation")
        cause = self.drain_cause(server)
        if view is not None and view.is_drained and server.host:
            details.append(self._drain_text(cause or IN_HAPROXY, view))
        elif cause is not None:
            details.append(f"to be drained {cause.text}")
        notes = (note for note in self._notes.get(server.key, ()) if note.topic is not Topic.DRAINING)
        details += [_KEPT[note.detail] if note.topic is Topic.HELD else _note_code(note) for note in notes]
        return details + _plain_notes(server, view)

    def _drain_text(self, cause: DrainCause, view: ServerView) -> str:
        seconds = (
            view.unchanged_for if cause.since is None else (self._clock.now - cause.since) / MILLISECONDS
        )
        return drain_text(cause, view.requests, seconds)


def error_fields(recent: Responses | None) -> dict[str, object]:
    """Return the keys that describe the recent errors of a server or backend. TCP services have no counts."""
    if recent is None:
        return {"recent_responses": None, "recent_errors": None, "error_ratio": None, "is_failing": False}
    return {
        "recent_responses": recent.total,
        "recent_errors": recent.errors,
        "error_ratio": error_ratio(recent),
        "is_failing": is_failing(recent),
    }


def holds_of(server: Server, node: SerfNode, decisions: Reconciler) -> list[Hold]:
    """Return the deploys and drains that cover `server`, oldest first."""
    member = node.member(server.member)
    if member is None:
        return []
    return [
        hold for hold in holds_in(member.tags) if covers(hold.targets, server, member.tags, decisions.config)
    ]


def drain_text(cause: DrainCause, requests: int, seconds: float) -> str:
    """Return "draining, 1 request left" or "drained for 3 hours", followed by the cause."""
    if requests:
        return f"draining, {counted(requests, 'request')} left, {cause.text}"
    return f"drained for {_duration_text(seconds)} {cause.text}"


def _note_code(note: Note) -> str:
    return f"{note.topic}: {note.detail}" if note.detail else str(note.topic)


def _plain_notes(server: Server, view: ServerView | None) -> list[str]:
    """Return the notes that read the same for programs and for operators."""
    notes = [] if server.host else [NOT_PLANNED]
    if view is not None and view.traffic in _SHOWN_AS_UP:
        notes.append(view.traffic.value)
    if view is not None and view.is_usable and view.slow_start < FULL_WEIGHT:
        notes.append(f"slow start: {view.slow_start}%")
    return notes


def _duration_text(seconds: float) -> str:
    for unit, length in _UNITS:
        if seconds >= 2 * length:
            return counted(int(seconds // length), unit)
    return counted(max(0, int(seconds)), "second")
