"""The bodies of the ``overview`` command, which returns a snapshot of an agent's view of its cluster.

Serf does not have this command. Timestamps are whole milliseconds since the Unix epoch. Round-trip times are
in microseconds.
"""

from collections.abc import Mapping
from typing import Annotated

from gossip.ipc.case_bodies import HistoryEntryBody
from gossip.ipc.schema import FLAG, TAGS, TEXT, TEXTS, U64, Body, IpcField, listed, nested, nullable


class ActiveSuspicion(Body):
    """A suspicion that is in progress.

    `witnesses` are the members that have confirmed the suspicion. With `needed` confirmations, the timeout
    drops to its minimum. `accuser` is empty if the suspicion arrived by push/pull, which does not name the
    accuser.
    """

    accuser: Annotated[str, IpcField("Accuser", TEXT)]
    witnesses: Annotated[tuple[str, ...], IpcField("Witnesses", TEXTS)]
    needed: Annotated[int, IpcField("Needed", U64)]
    since: Annotated[int, IpcField("Since", U64)]
    deadline: Annotated[int, IpcField("Deadline", U64)]


class MemberOverview(Body):
    """The state of one member.

    `since` is when the member entered its `status`. `suspicion` is None unless the member is a suspect.
    `round_trip` is None if the round-trip time is unknown.
    """

    name: Annotated[str, IpcField("Name", TEXT)]
    address: Annotated[str, IpcField("Addr", TEXT)]
    status: Annotated[str, IpcField("Status", TEXT)]
    since: Annotated[int, IpcField("Since", U64)]
    suspicion: Annotated[ActiveSuspicion | None, IpcField("Suspicion", nullable(nested(ActiveSuspicion)))]
    round_trip: Annotated[int | None, IpcField("RTT", nullable(U64))]
    tags: Annotated[Mapping[str, str], IpcField("Tags", TAGS)]


class TimelineEvent(Body):
    """One event in the cluster's timeline: a member's name, and an entry from that member's history."""

    member: Annotated[str, IpcField("Member", TEXT)]
    entry: Annotated[HistoryEntryBody, IpcField("Entry", nested(HistoryEntryBody))]


class Disagreement(Body):
    """A disagreement: the peer `observer` reports a different `status` for `member` than this agent.

    The status "none" means that the peer does not know the member.
    """

    observer: Annotated[str, IpcField("Observer", TEXT)]
    member: Annotated[str, IpcField("Member", TEXT)]
    status: Annotated[str, IpcField("Status", TEXT)]


class Agreement(Body):
    """Whether all peers agree with this agent about the most recent membership changes.

    `is_known` is True once the peers have been queried about all of those changes.
    """

    is_known: Annotated[bool, IpcField("Known", FLAG)] = False
    peers: Annotated[int, IpcField("Peers", U64)] = 0
    differing: Annotated[tuple[Disagreement, ...], IpcField("Differing", listed(Disagreement))] = ()
    silent: Annotated[tuple[str, ...], IpcField("Silent", TEXTS)] = ()


class HoldOverview(Body):
    """One hold of `member` (see `gossip.drain.holds`).

    `since` is when the hold began. `text` says the kind, services and phase in words. `end_command` ends the
    hold when an operator runs it on the member's host. If that member `is_gone`, because it has failed,
    `end_command` removes the member instead, and works on any host. `remedy` is the next step after a failed
    deploy, because `end_command` would put its release into rotation. It is "" for other holds.
    """

    member: Annotated[str, IpcField("Member", TEXT)]
    id: Annotated[str, IpcField("ID", TEXT)]
    kind: Annotated[str, IpcField("Kind", TEXT)]
    phase: Annotated[str, IpcField("Phase", TEXT)]
    services: Annotated[str, IpcField("Services", TEXT)]
    since: Annotated[int, IpcField("Since", U64)]
    text: Annotated[str, IpcField("Text", TEXT)]
    end_command: Annotated[str, IpcField("EndCommand", TEXT)]
    is_gone: Annotated[bool, IpcField("Gone", FLAG)] = False
    remedy: Annotated[str, IpcField("Remedy", TEXT)] = ""


class HoldEvent(Body):
    """One event in the cluster's timeline: a hold of `member` has entered `phase`, or has "ended".

    `is_incomplete` marks the end of a deploy that has failed, or whose command has not run.
    """

    at: Annotated[int, IpcField("At", U64)]
    member: Annotated[str, IpcField("Member", TEXT)]
    phase: Annotated[str, IpcField("Phase", TEXT)]
    text: Annotated[str, IpcField("Text", TEXT)]
    is_incomplete: Annotated[bool, IpcField("Incomplete", FLAG)] = False
    services: Annotated[tuple[str, ...], IpcField("Services", TEXTS)] = ()


class Overview(Body):
    """The response to ``overview``. `events` and `hold_events` list the most recent events, newest first."""

    observer: Annotated[str, IpcField("Observer", TEXT)] = ""
    now: Annotated[int, IpcField("Now", U64)] = 0
    health: Annotated[int, IpcField("Health", U64)] = 0
    members: Annotated[tuple[MemberOverview, ...], IpcField("Members", listed(MemberOverview))] = ()
    events: Annotated[tuple[TimelineEvent, ...], IpcField("Events", listed(TimelineEvent))] = ()
    agreement: Annotated[Agreement, IpcField("Agreement", nested(Agreement))] = Agreement()
    holds: Annotated[tuple[HoldOverview, ...], IpcField("Holds", listed(HoldOverview))] = ()
    hold_events: Annotated[tuple[HoldEvent, ...], IpcField("HoldEvents", listed(HoldEvent))] = ()


def as_json_object(body: Body) -> dict[str, object]:
    """Convert an IPC body to a dictionary keyed by field name, for JSON."""
    return {name: _plain(body[index]) for index, name in enumerate(type(body).__annotations__)}


def _plain(value: object) -> object:
    if isinstance(value, Body):
        return as_json_object(value)
    return [_plain(each) for each in value] if isinstance(value, tuple) else value
