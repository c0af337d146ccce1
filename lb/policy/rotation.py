"""Why a server gets no requests: all causes, and their precedence. This module does no I/O.

Several causes can apply to one server, and the server returns to rotation only when all of them have ended.
`exclusions_of` lists them in the order of `Cause`. The first cause decides how the policy treats the server,
by its `Urgency`. The displays name every cause, with the texts of `lb.policy.explain`.

Causes have two sources. Gossip provides the member's status and holds, which `TrackedServer` records. Other
components report the remaining causes with `lb.controller.Controller.exclude`, and `ReportedCauses` stores
them.

A cause is a request to drain the server. `lb.policy.last_servers` may keep the server in rotation
nevertheless.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, IntEnum

from msgspec import Struct

from gossip.drain.holds import Hold, Kind, Phase
from gossip.serf.members import MemberStatus
from lb.policy.plan import ServerKey
from lb.policy.tracked_server import ServerStatus, TrackedServer


class Urgency(IntEnum):
    """How important a drain is. If a backend needs a last server, it keeps the least urgent one."""

    OPERATOR = 0
    """The server works. Only an operator ends the drain, so a deploy does not wait for that."""
    HOST = 1
    """The host is about to stop or change the server."""
    GONE = 2
    """No agent advertises the server any more."""
    FAULT = 3
    """The server fails requests although its health check may pass. Deploys treat it as unhealthy."""


class Cause(Enum):
    """A reason to keep requests away from a server. The most urgent cause comes first."""

    UNRESPONSIVE = "unresponsive"  # it accepts requests, and responds to none
    STALLED = "stalled"  # the same, but so briefly that its sticky clients stay
    EJECTED = "ejected"  # it is clearly worse than the other servers: `lb.policy.traffic.ejection`
    GONE = "gone"  # its member has left, or has withdrawn the server
    AGENT_FAILED = "agent failed"  # its agent has failed while the server was drained
    UNVERIFIED = "unverified"  # another application may have its address: `lb.policy.traffic.identity`
    LEAVING = "leaving"
    FAILED_DEPLOY = "failed deploy"
    DEPLOY = "deploy"
    HOST_DRAIN = "host drain"  # ``gossip drain``
    OUTDATED = "outdated"  # its replacement is being soaked: `lb.queries.replacement`
    OPERATOR_DRAIN = "operator drain"  # ``gossip-lb drain``

    @property
    def urgency(self) -> Urgency:
        """How the policy and the deploys treat a server with this cause."""
        return URGENCY[self]


URGENCY = {
    Cause.UNRESPONSIVE: Urgency.FAULT,
    Cause.STALLED: Urgency.FAULT,
    Cause.EJECTED: Urgency.FAULT,
    Cause.GONE: Urgency.GONE,
    Cause.AGENT_FAILED: Urgency.GONE,
    Cause.UNVERIFIED: Urgency.GONE,
    Cause.LEAVING: Urgency.HOST,
    Cause.FAILED_DEPLOY: Urgency.HOST,
    Cause.DEPLOY: Urgency.HOST,
    Cause.HOST_DRAIN: Urgency.HOST,
    Cause.OUTDATED: Urgency.HOST,
    Cause.OPERATOR_DRAIN: Urgency.OPERATOR,
}
_PRECEDENCE = {cause: position for position, cause in enumerate(Cause)}

Subject = str | ServerKey
"""What a reported cause applies to: all servers of the member with this name, or one server."""


class Exclusion(Struct, frozen=True):
    """One cause that applies to one server."""

    cause: Cause
    since: int | None = None  # milliseconds since 1970, if known
    hold: Hold | None = None  # the deploy or drain, if the cause is a hold


class ReportedCauses(Struct, frozen=True):
    """The causes that do not come from gossip: for each cause, its subjects with `Exclusion.since`."""

    by_cause: Mapping[Cause, Mapping[Subject, int | None]] = {}

    def replacing(self, cause: Cause, subjects: Iterable[tuple[Subject, int | None]]) -> "ReportedCauses":
        """Return a copy in which `cause` applies to exactly these `subjects`."""
        by_cause = {**self.by_cause, cause: dict(subjects)}
        return ReportedCauses({each: by_cause[each] for each in Cause if by_cause.get(each)})

    def subjects(self) -> Iterator[Subject]:
        """Yield the members and servers that have any cause."""
        for subjects in self.by_cause.values():
            yield from subjects

    def members_with(self, cause: Cause) -> frozenset[str]:
        """Return the members to which `cause` applies as a whole. They may have no server."""
        return frozenset(each for each in self.by_cause.get(cause, ()) if isinstance(each, str))

    def applies(self, cause: Cause, server: ServerKey) -> bool:
        """Return whether `cause` was reported for `server` or for its member."""
        subjects = self.by_cause.get(cause, ())
        return server in subjects or server[0] in subjects

    def of(self, server: ServerKey) -> list[Exclusion]:
        """Return the causes that were reported for `server` or for its member, the most urgent first."""
        found = []
        for cause, subjects in self.by_cause.items():
            if server in subjects:
                found.append(Exclusion(cause, subjects[server]))
            elif server[0] in subjects:
                found.append(Exclusion(cause, subjects[server[0]]))
        return found


def exclusions_of(server: TrackedServer, reported: ReportedCauses) -> list[Exclusion]:
    """Return every cause that applies to `server`, the most urgent first."""
    from_gossip = _from_gossip(server)
    if not from_gossip:
        return reported.of(server.key)
    return sorted(from_gossip + reported.of(server.key), key=lambda each: _PRECEDENCE[each.cause])


def hold_exclusion(hold: Hold) -> Exclusion:
    """Return the cause that a deploy or ``gossip drain`` stands for."""
    if hold.kind is Kind.DRAIN:
        return Exclusion(Cause.HOST_DRAIN, hold.since, hold)
    cause = Cause.FAILED_DEPLOY if hold.phase is Phase.FAILED else Cause.DEPLOY
    return Exclusion(cause, hold.since, hold)


def _from_gossip(server: TrackedServer) -> list[Exclusion]:
    if not server.is_gone and server.status is not ServerStatus.DRAINED:
        return []
    holds = [hold_exclusion(hold) for hold in server.holds]
    if server.is_gone:
        has_failed = server.member_status is MemberStatus.FAILED
        return [Exclusion(Cause.AGENT_FAILED if has_failed else Cause.GONE), *holds]
    if server.member_status is MemberStatus.LEAVING:
        return [Exclusion(Cause.LEAVING), *holds]
    return holds or [Exclusion(Cause.HOST_DRAIN)]  # a tag that was renamed by hand comes without a hold
