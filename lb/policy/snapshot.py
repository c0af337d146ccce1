"""What the policy publishes for the status and the queries: one immutable value. This module does no I/O.

A reader takes one `PolicySnapshot` and uses it for a whole response, also from another thread.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from gossip.serf.members import MemberStatus
from lb.policy.decision import Note, PolicyState, Topic
from lb.policy.members import MemberState
from lb.policy.plan import Plan, PlanConfig, ServerKey
from lb.policy.rotation import Cause, Exclusion, ReportedCauses, Urgency

_REFUSALS = {Topic.NO_ROOM: "its backend is full", Topic.DISPUTED: "its address is in use by"}


class PolicySnapshot(Struct, frozen=True, kw_only=True):
    """The latest decision. `members` and `reported` may include changes that the next decision will use."""

    config: PlanConfig
    min_servers: int  # the number of servers that each backend keeps in rotation
    members: Mapping[str, MemberState]  # may omit those that are not notable and have no server
    reported: ReportedCauses
    plan: Plan
    state: PolicyState
    notes: tuple[Note, ...]
    causes: Mapping[ServerKey, Sequence[Exclusion]]  # only of the configured servers that have any
    draining: Mapping[ServerKey, Cause]  # the servers that get no new requests, each with its first cause
    last_servers: frozenset[ServerKey]  # in rotation in spite of their causes, because they are needed
    sticky_backends: frozenset[str]  # those that tie clients to their servers
    in_grace_period: frozenset[ServerKey]  # drained, but still open to page cookies: `lb.policy.page_drains`
    is_minority: bool = False  # see `lb.policy.inputs.PolicyInputs.is_minority`

    def exclusions(self, server: ServerKey) -> Sequence[Exclusion]:
        """Return every cause that applies to `server`, the most urgent first. It need not be planned."""
        return self.causes.get(server) or self.reported.of(server)

    def has_fault(self, server: ServerKey) -> bool:
        """Return whether `server` is known to fail requests, whatever its health check reports."""
        exclusions = self.exclusions(server)
        return bool(exclusions) and exclusions[0].cause.urgency is Urgency.FAULT

    def has_other_cause(self, server: ServerKey, cause: Cause) -> bool:
        """Return whether a cause other than `cause` applies to `server`."""
        return any(each.cause is not cause for each in self.exclusions(server))

    @property
    def drained_members(self) -> frozenset[str]:
        """The members that an operator has drained with ``gossip-lb drain``. They may have no server."""
        return self.reported.members_with(Cause.OPERATOR_DRAIN)

    def refused(self) -> dict[str, str]:
        """Return the live members that advertise a server that was not accepted, each with the reason."""
        refused = {
            member.name: "; ".join(map(str, member.rejections))
            for member in self.members.values()
            if member.rejections and member.status is MemberStatus.ALIVE
        }
        for note in self.notes:
            if note.topic in _REFUSALS:
                refused[note.member] = f"{_REFUSALS[note.topic]} {note.detail}".strip()
        return refused

    def backends_of(self, name: str) -> frozenset[str]:
        """Return the backends in which the member `name` advertises servers, including drained servers.

        The result is empty if the member is unknown, or if it advertises an invalid server.
        """
        member = self.members.get(name)
        if member is None or member.invalid_servers:
            return frozenset()
        return frozenset(registration.backend for registration in member.registrations)


class Policy(Protocol):
    """What the code that answers queries may use of the policy."""

    on_member: list[Callable[[MemberState, float], None]]
    """Called with each member that has joined or changed its tags, in gossip's order, and the time."""

    @property
    def config(self) -> PlanConfig:
        """The current settings. Unlike `snapshot`, this is cheap after each change of a member."""
        ...

    @property
    def snapshot(self) -> PolicySnapshot:
        """The current snapshot."""
        ...

    def note_release(self, member: str, backends: Collection[str], until: float) -> None:
        """Record that `member` may stop its servers in `backends`, and is expected to do so by `until`."""
        ...
