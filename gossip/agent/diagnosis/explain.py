"""Builds the IPC response for `gossip explain`: a member's history, with wall-clock timestamps."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from gossip.agent.diagnosis.member_history import Case, MemberHistoryEntry
from gossip.ipc.case_bodies import EvidenceBody, Explanation, HistoryEntryBody, ProbeBody
from gossip.swim.evidence import Evidence, ProbeRecord
from gossip.system.wall_clock import WallClock, duration

if TYPE_CHECKING:
    from gossip.agent.node.driver import Driver
    from gossip.serf.members import SerfMember


def explain_member(name: str, driver: Driver, case: Case | None) -> Explanation:
    """Return the current status of the member `name` and its recorded history `case`."""
    node = driver.node
    clock = WallClock(driver.now(), time.time())
    explanation = explain_case(name, node.member(name), case, clock)
    return explanation._replace(observer=node.name, is_suspect=node.is_suspect(name))


def explain_case(name: str, member: SerfMember | None, case: Case | None, clock: WallClock) -> Explanation:
    """Convert the history `case` to its IPC form. `member` is None if it is not in the member list."""
    return Explanation(
        node=name,
        now=clock.now,
        is_known=member is not None,
        status=member.status.name.lower() if member else "",
        forgotten=case.forgotten if case else 0,
        entries=tuple(convert_entry(entry, clock) for entry in case.entries) if case else (),
    )


def convert_entry(entry: MemberHistoryEntry, clock: WallClock) -> HistoryEntryBody:
    """Convert one history entry to its IPC form."""
    evidence = _convert_evidence(entry.evidence, clock) if entry.evidence else None
    return HistoryEntryBody(
        entry.kind, clock.moment(entry.at), entry.incarnation, str(entry.address), evidence
    )


def _convert_evidence(evidence: Evidence, clock: WallClock) -> EvidenceBody:
    return EvidenceBody(
        reporter=evidence.reporter,
        accuser=evidence.accuser,
        witnesses=evidence.witnesses,
        channel=evidence.origin.channel.value,
        sender=evidence.origin.sender,
        timeout=duration(evidence.deadline - evidence.suspected_at),
        minimum=duration(evidence.minimum),
        confirmations=evidence.confirmations,
        health=evidence.health,
        probe=_convert_probe(evidence.probe, clock) if evidence.probe else None,
    )


def _convert_probe(probe: ProbeRecord, clock: WallClock) -> ProbeBody:
    return ProbeBody(
        started=clock.moment(probe.started),
        duration=duration(probe.deadline - probe.started),
        health=probe.health,
        relays=probe.relays,
        nacked=probe.nacked,
        is_stream_tried=probe.stream is not None,
        stream=probe.stream or "",
    )
