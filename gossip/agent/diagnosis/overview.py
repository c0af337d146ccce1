"""Builds a snapshot of the cluster for display: the members, suspicions, holds and latest events.

The snapshot is built on request from data that the agent keeps anyway, so it costs nothing when unused.
"""

import time
from collections import deque
from collections.abc import Iterator
from heapq import nlargest
from statistics import median

from gossip.agent.diagnosis.explain import convert_entry
from gossip.agent.diagnosis.hold_history import hold_rows
from gossip.agent.diagnosis.member_history import MemberHistory, MemberHistoryEntry
from gossip.agent.node.driver import Driver
from gossip.ipc.overview_bodies import ActiveSuspicion, Agreement, MemberOverview, Overview, TimelineEvent
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import SerfNode
from gossip.swim.suspicion import Suspicion
from gossip.system.wall_clock import WallClock

LATEST_EVENTS = 50
"""Maximum number of events in an overview."""
MICROSECONDS = 1_000_000


def overview(
    driver: Driver, cases: MemberHistory, agreement: Agreement, *, is_brief: bool = False
) -> Overview:
    """Return the cluster as the node of `driver` sees it. A brief overview lists only notable members."""
    node = driver.node
    clock = WallClock(driver.now(), time.time())
    members = node.notable_members() if is_brief else node.members()
    suspicions = node.swim.view.suspicions
    return Overview(
        observer=node.name,
        now=clock.now,
        health=node.local_health,
        members=tuple(member_row(member, suspicions.get(member.name), clock) for member in members),
        events=_latest_events(node, cases, clock),
        agreement=agreement,
        holds=hold_rows(node.notable_members()),
        hold_events=cases.holds.events(clock.moment),
    )


def member_row(member: SerfMember, suspicion: Suspicion | None, clock: WallClock) -> MemberOverview:
    """Return the overview's row for `member`."""
    return MemberOverview(
        name=member.name,
        address=str(member.address),
        status=member.status.name.lower(),
        since=clock.moment(member.changed_at),
        suspicion=_suspected(suspicion, clock) if suspicion is not None else None,
        round_trip=round(median(member.rtts) * MICROSECONDS) if member.rtts else None,
        tags=dict(member.tags),
    )


def _suspected(suspicion: Suspicion, clock: WallClock) -> ActiveSuspicion:
    return ActiveSuspicion(
        accuser=suspicion.reporter,
        witnesses=tuple(suspicion.confirmers),
        needed=suspicion.k,
        since=clock.moment(suspicion.started),
        deadline=clock.moment(suspicion.deadline),
    )


def _latest_events(node: SerfNode, cases: MemberHistory, clock: WallClock) -> tuple[TimelineEvent, ...]:
    found = nlargest(LATEST_EVENTS, _all_events(node, cases), key=lambda each: each[1].at)
    return tuple(TimelineEvent(name, convert_entry(entry, clock)) for name, entry in found)


def _all_events(node: SerfNode, cases: MemberHistory) -> Iterator[tuple[str, MemberHistoryEntry]]:
    """Yield (member name, entry) for the entries of the most recently updated histories.

    A live member without a history has only joined. Its join event is derived from the member list.
    """
    for name, case in deque(cases, LATEST_EVENTS):
        for entry in case.entries:
            yield name, entry
    for member in node.notable_members():
        if cases.case(member.name) is None and member.status is MemberStatus.ALIVE:
            incarnation, address = member.alive.incarnation, member.address
            yield member.name, MemberHistoryEntry("joined", member.changed_at, incarnation, address, None)
