"""Says in words why a server gets no requests, for how long, and what ends that. No I/O."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, NamedTuple

from gossip.drain.holds import Kind, Phase
from lb.status.backends import counted

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.drain.holds import Hold
    from lb.policy.plan import Server
    from lb.policy.rules import DrainReason

_UNITS = (("day", 86_400), ("hour", 3600), ("minute", 60))


class DrainCause(NamedTuple):
    """Who or what has drained a server. `since` is in milliseconds since 1970, or None if it is unknown."""

    text: str
    since: int | None = None


IN_HAPROXY = DrainCause("by a command or check in HAProxy")


def drain_cause(
    server: Server, holds: Iterable[Hold], drained_at: int | None, reason: DrainReason | None
) -> DrainCause | None:
    """Return why gossip-lb keeps requests away from `server`, or None if it does not.

    `holds` are those of the server's member. `drained_at` is the time of ``gossip-lb drain``, if it is in
    effect. `reason` is the policy's reason for the drain.
    """
    if drained_at is not None:
        undo = shlex.join(("gossip-lb", "undrain", server.member))
        return DrainCause(f"by an operator (to undo: {undo})", drained_at)
    for hold in holds:
        if hold.is_out and _covers(hold, server):
            deploy = "a failed deploy" if hold.phase is Phase.FAILED else "a deploy"
            return DrainCause(f"by {deploy if hold.kind is Kind.DEPLOY else 'gossip drain'}", hold.since)
    return None if reason is None else DrainCause(f"because {reason.value}")


def drain_text(cause: DrainCause, requests: int, seconds: float) -> str:
    """Return "draining, 1 request left" or "drained for 3 hours", followed by the cause."""
    if requests:
        return f"draining, {counted(requests, 'request')} left, {cause.text}"
    return f"drained for {_duration_text(seconds)} {cause.text}"


def _covers(hold: Hold, server: Server) -> bool:
    return any(
        (target.is_role or target.service == server.backend)
        and target.endpoint in ("", str(server.port), server.address)
        for target in hold.targets
    )


def _duration_text(seconds: float) -> str:
    for unit, length in _UNITS:
        if seconds >= 2 * length:
            return counted(int(seconds // length), unit)
    return counted(max(0, int(seconds)), "second")
