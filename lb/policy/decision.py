"""The output of `lb.policy.server_set`: its decisions, and its state for the status, log and history."""

from collections.abc import Mapping
from enum import StrEnum

from msgspec import Struct

from lb.policy.health import Health
from lb.policy.plan import Plan, Registration, ServerKey
from lb.policy.rotation import Cause


class Reason(StrEnum):
    """Why a server was added, changed or removed."""

    ARRIVED = "arrived"
    CHANGED = "changed"
    LEFT = "left"
    WITHDRAWN = "withdrawn"
    REPLACED = "replaced"
    FAILED = "failed"
    ABSENT = "absent"  # restored from the previous run, and never mentioned by gossip


class Change(Struct, frozen=True, order=True, gc=False):
    """One server that is added to the configuration, changed or removed."""

    member: str
    reason: Reason
    successor: str = ""  # the member that took over the server's address, or ""
    backend: str = ""
    instance: str = ""

    @property
    def key(self) -> ServerKey:
        """The key of the server that changed."""
        return self.member, self.backend, self.instance


class ChangeDetails(Struct, frozen=True, gc=False):
    """The background of a change, for the log."""

    change: Change
    said_by: tuple[str, ...]  # the members that reported the change, if any
    seconds: float  # time from the first report to the change
    health: Health  # the server's health at the time of the change


class Decision(Struct, frozen=True):
    """The state that the load balancer must have: which servers it has, and which of them are drained."""

    members: tuple[Registration, ...]
    changes: tuple[Change, ...]  # empty if only `draining` has changed
    draining: Mapping[ServerKey, Cause]  # servers of `members` that get no new requests, and why
    settled_in: float  # seconds from the oldest of the changes to this decision
    accounts: tuple[ChangeDetails, ...] = ()  # one for each of `changes`


class PlanStep(Struct, frozen=True):
    """A decision, and the plans before and after it."""

    decision: Decision
    before: Plan
    after: Plan


class PolicyPhase(StrEnum):
    """A one-word summary of the policy's state."""

    OBSERVE = "observing"
    SETTLE = "settling"
    WAITING = "waiting"
    HELD = "held"
    DEGRADED = "degraded"
    EMPTY = "empty"


class PolicyState(Struct, frozen=True):
    """The policy's state as shown to operators, such as ``observing`` or ``held(min_backends)``."""

    phase: PolicyPhase
    detail: str = ""

    def __str__(self) -> str:
        """Return the phase, followed by the detail in parentheses if there is one."""
        return f"{self.phase}({self.detail})" if self.detail else self.phase.value


class Topic(StrEnum):
    """What a `Note` is about."""

    HELD = "held"
    DISPUTED = "disputed"
    SUSPECT = "suspect"
    DRAINING = "draining"
    MOVING = "moving"  # the server has a new address, but the old address may still work
    NO_ROOM = "no room"


class Note(Struct, frozen=True, order=True, gc=False):
    """A status note for operators about a member or one of its servers."""

    member: str
    topic: Topic
    detail: str = ""  # why the server is held, who holds the disputed address, or the new address
    backend: str = ""
    instance: str = ""

    @property
    def key(self) -> ServerKey:
        """The key of the server that the note is about."""
        return self.member, self.backend, self.instance
