"""Formats a simulated run as text: one line per effect, command or fault, and the report of a failed run."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from gossip.serf.effects import (
    ContactSeed,
    JoinEnded,
    LeaveAnnounced,
    LeaveFinished,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    PushPullReceived,
    QueryAcked,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    QueueDeep,
    ResolveSeeds,
    SuspicionConfirmed,
    SuspicionRefuted,
    UserEventReceived,
)
from gossip.swim.effects import (
    BroadcastFinished,
    MessageRejected,
    NameConflict,
    OpenPushPull,
    OpenStreamPing,
    PathsChecked,
    PingFromElsewhere,
    SendPacket,
)

if TYPE_CHECKING:
    from gossip.serf.effects import Effect
    from gossip.sim.run import Outcome
    from gossip.sim.trace import TraceEntry


def report(outcome: Outcome) -> str:
    """Return the report of a failed run: the violated invariant, the seed, the scenario and the trace."""
    failure = outcome.failure
    assert failure is not None, "the run did not fail"
    return (
        f"{failure.rule}: {failure.detail} (at {failure.at:.3f} s)\n"
        f"seed {outcome.scenario.seed}, trace {outcome.digest}\n\n"
        f"{outcome.scenario.text()}\n{format_trace(outcome.tail)}\n"
    )


def format_trace(entries: Iterable[TraceEntry]) -> str:
    """Format trace entries with one line each, containing the time in seconds, the host and the event."""
    return "\n".join(f"{entry.at:12.6f}  {entry.who}  {_format_entry(entry.what)}" for entry in entries)


def describe(effect: Effect) -> str:
    """Return a one-line description of `effect`."""
    return _FORMATTERS[type(effect)](effect)


def _format_entry(what: Effect | str) -> str:
    return what if isinstance(what, str) else describe(what)


def _suspected(effect: MemberSuspected) -> str:
    return f"suspects {effect.member.name}, as reported by {effect.reporter or 'a push/pull'}"


def _merged(effect: PushPullReceived) -> str:
    side = "outgoing" if effect.initiated else "incoming"
    return f"{side} push/pull: merges {len(effect.nodes)} members, {len(effect.left)} left"


_FORMATTERS: dict[type[Effect], Callable[..., str]] = {
    MemberJoined: lambda effect: f"sees {effect.member.name} alive",
    MemberUpdated: lambda effect: f"sees new tags of {effect.member.name}",
    MemberSuspected: _suspected,
    SuspicionConfirmed: lambda effect: f"hears {effect.evidence.reporter} confirm {effect.member.name}",
    SuspicionRefuted: lambda effect: f"no longer suspects {effect.member.name}",
    MemberLeaving: lambda effect: f"sees {effect.member.name} leaving",
    MemberLeft: lambda effect: f"sees {effect.member.name} left",
    MemberFailed: lambda effect: f"sees {effect.member.name} failed",
    MemberReaped: lambda effect: f"forgets {effect.member.name}",
    UserEventReceived: lambda effect: f"receives event {effect.event.name!r} of time {effect.event.ltime}",
    QueryReceived: lambda effect: f"receives query {effect.query.name!r} from {effect.query.source_node}",
    QueryAcked: lambda effect: f"receives an ack from {effect.origin} for query {effect.token}",
    QueryAnswered: lambda effect: f"receives a response from {effect.origin} to query {effect.token}",
    QueryFinished: lambda effect: f"stops waiting for responses to query {effect.token}",
    QueueDeep: lambda effect: f"has {effect.depth} broadcasts in its {effect.queue} queue",
    PushPullReceived: _merged,
    ResolveSeeds: lambda effect: f"looks up {len(effect.seeds)} seeds",
    ContactSeed: lambda effect: f"tries to join through {effect.to}",
    JoinEnded: lambda effect: f"has joined through {effect.contacted} addresses",
    LeaveAnnounced: lambda _: "has announced its leave",
    LeaveFinished: lambda _: "has finished its leave",
    SendPacket: lambda effect: f"sends {len(effect.parts)} messages to {effect.to}",
    OpenPushPull: lambda effect: f"opens push/pull with {effect.node}",
    OpenStreamPing: lambda effect: f"pings {effect.node} over TCP",
    BroadcastFinished: lambda effect: f"has finished sending broadcast {effect.token}",
    MessageRejected: lambda effect: f"rejects a message from {effect.source}: {effect.reason}",
    NameConflict: lambda effect: f"knows {effect.name} at {effect.mine}, not at {effect.theirs}",
    PingFromElsewhere: lambda effect: f"is pinged by {effect.node} from {effect.source}",
    PathsChecked: lambda effect: f"has checked the paths to {effect.node}",
}
