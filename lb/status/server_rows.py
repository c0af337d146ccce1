"""Describes each server: its state, its errors, why it gets no requests, and what ends that."""

import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from operator import itemgetter

from gossip.drain.health_query import HealthLine, Severity, percent
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.system.wall_clock import MILLISECONDS, WallClock
from gossip.text.phrases import counted, duration_text
from lb.policy.assessment import AssessedPoll
from lb.policy.decision import Note, Topic
from lb.policy.explain import EXPLANATIONS, phrases
from lb.policy.plan import Server, ServerKey
from lb.policy.rotation import Cause, Exclusion
from lb.policy.rules import WaitReason
from lb.policy.snapshot import PolicySnapshot
from lb.policy.view import FULL_WEIGHT, Responses, ServerName, ServerView, Traffic
from lb.status.backends import BackendHealth, error_ratio, shares
from lb.status.model import ServerRow
from lb.status.server_history import failure_text

NOT_PLANNED = "not in the plan"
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
# Python 3.11 is slow to look up an enum's members and their names.
_ACTIVE = Traffic.ACTIVE
_GOSSIP_STATES = {status: status.name.lower() for status in MemberStatus}
IN_HAPROXY = "by a command or check in HAProxy"
OPERATOR_NOTE = "drained by an operator"


class ServerRows:
    """Describes the servers of one poll."""

    def __init__(
        self, node: SerfNode, decisions: PolicySnapshot, poll: AssessedPoll, backends: Sequence[BackendHealth]
    ) -> None:
        self._node = node
        self._decisions = decisions
        self._poll = poll
        self._servers = poll.view.servers
        self._shares = shares(self._servers)
        self._failing = {ServerName(each.name, server) for each in backends for server in each.failing}
        self._clock = WallClock(poll.now, time.time())
        self._notes: dict[ServerKey, list[Note]] = defaultdict(list)
        for note in decisions.notes:
            if note.topic is not Topic.SUSPECT:  # the key "gossip" shows a suspicion
                self._notes[note.key].append(note)

    def all_servers(self) -> list[tuple[ServerName, Server]]:
        """Return the planned servers, and those that HAProxy still has from an earlier configuration."""
        plan, reserved = self._decisions.plan, self._decisions.config.reserved_names
        unplanned = {
            name: Server(name.server, name.server, name.backend, "", 0, 0, 0)
            for name in plan.unplanned(self._servers)
            if name.server not in reserved
        }
        return sorted((*plan.server_by_name.items(), *unplanned.items()), key=itemgetter(0))

    def row(self, name: ServerName, server: Server, containers: Mapping[tuple[str, str], str]) -> ServerRow:
        """Return one entry of ``servers`` in the status. `containers` is `ContainerNames.names`."""
        member, view = self._decisions.members.get(server.member), self._servers.get(name)
        status = "none" if member is None else _GOSSIP_STATES[member.status]
        member_since = 0 if member is None else self._clock.moment(member.changed_at)
        view_since = 0 if view is None else self._clock.now - view.unchanged_for * MILLISECONDS
        recent, is_calm = self._recent(name), self._is_calm(server, view)
        return ServerRow(
            backend=server.backend,
            name=server.name,
            member=server.member,
            container=containers.get((server.member, server.host), ""),
            instance=server.instance,
            address=server.address if server.host else "",
            release="" if member is None else member.release_in(server.backend),
            gossip="suspected" if self._node.is_suspect(server.member) else status,
            haproxy=view.status if view else "",
            traffic=str(view.traffic) if view else "",
            gets_requests=name in self._shares,
            sessions=view.requests if view else None,
            weight=view.weight if view else None,
            share=self._shares.get(name, 0.0),
            recent_responses=None if recent is None else recent.total,
            recent_errors=None if recent is None else recent.errors,
            error_ratio=None if recent is None else error_ratio(recent),
            is_failing=name in self._failing,
            since=max(member_since, view_since),
            notes=() if is_calm else tuple(self._note_codes(server, view)),
            detail="" if is_calm else "; ".join(self._details(server, view)),
        )

    def _is_calm(self, server: Server, view: ServerView | None) -> bool:
        """Return whether `server` is planned, in full use, and has no note. This is only for speed."""
        if view is None or view.traffic is not _ACTIVE or view.slow_start < FULL_WEIGHT or not server.host:
            return False
        key = server.key
        return not (view.check.has_timed_out or key in self._notes or self._decisions.exclusions(key))

    def line(self, server: Server) -> HealthLine:
        """Return one statement about `server` for its own host, such as "shop: gets 25% of the requests"."""
        view = self._servers.get(server.full_name)
        details = self._details(server, view)
        if view is not None and view.traffic.gets_requests:
            severity, text = Severity.OK, f"gets {self._shares[server.full_name]:.3g}% of the requests"
        else:
            severity, text = Severity.WARNING, "gets no requests"
        member = self._decisions.members.get(server.member)
        if member is not None and (release := member.release_in(server.backend)):
            details.append(f"release {release}")
        attempts = (self._recent(server.full_name) or Responses()).attempts
        if server.full_name in self._failing and attempts.failed:
            severity = Severity.CRITICAL
            details.insert(0, f"{percent(attempts.failure_rate)} of its recent requests failed")
        return HealthLine(severity, "; ".join([f"{server.backend} at {server.address}: {text}", *details]))

    def _recent(self, name: ServerName) -> Responses | None:
        assessment = self._poll.server(name)
        return assessment.recent if assessment is not None and assessment.view.is_http else None

    def _note_codes(self, server: Server, view: ServerView | None) -> list[str]:
        """Return the notes in the short form that programs may match, such as "held: disputed"."""
        notes = [_note_code(note) for note in self._notes.get(server.key, ())]
        if self._decisions.reported.applies(Cause.OPERATOR_DRAIN, server.key):
            notes.append(OPERATOR_NOTE)
        if self._decisions.reported.applies(Cause.EJECTED, server.key):
            notes.append(Cause.EJECTED.value)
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
        exclusions = self._decisions.exclusions(server.key)
        causes = _causes(exclusions, server.member)
        if view is not None and view.is_drained and server.host:
            details.append(
                drain_text(causes or IN_HAPROXY, view.requests, self._drained_for(exclusions, view))
            )
        elif exclusions:
            details.append(f"to be drained {causes}")
        notes = (note for note in self._notes.get(server.key, ()) if note.topic is not Topic.DRAINING)
        details += [_KEPT[note.detail] if note.topic is Topic.HELD else _note_code(note) for note in notes]
        return details + _plain_notes(server, view)

    def _drained_for(self, exclusions: Sequence[Exclusion], view: ServerView) -> float:
        """Return the seconds since the oldest cause began. HAProxy's own count restarts with each reload."""
        starts = [each.since for each in exclusions if each.since is not None]
        return (self._clock.now - min(starts)) / MILLISECONDS if starts else view.unchanged_for


def drain_text(causes: str, requests: int, seconds: float) -> str:
    """Return "draining, 1 request left" or "drained for 3 hours", followed by the `causes`."""
    if requests:
        return f"draining, {counted(requests, 'request')} left, {causes}"
    return f"drained for {duration_text(seconds)} {causes}"


def _causes(exclusions: Sequence[Exclusion], member: str) -> str:
    """Return what has drained a server. Each display lists the holds with their remedies separately."""
    texts = (EXPLANATIONS[each.cause].phrase if each.hold else phrases([each], member) for each in exclusions)
    return " and ".join(dict.fromkeys(texts))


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
