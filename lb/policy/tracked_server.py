"""The state of one server: its member's status, its registration, and its line in the configuration."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto

from msgspec import Struct

from gossip.drain.holds import Hold
from gossip.serf.members import MemberStatus
from lb.policy.plan import Registration, ServerKey

LONG_AGO = -math.inf
"""The time of an event before this run of gossip-lb. Every delay since then has passed."""


class ServerStatus(Enum):
    """What gossip says about one server."""

    UNSEEN = auto()  # it is from the previous run, and gossip has not mentioned its member
    ACTIVE = auto()
    DRAINED = auto()  # its member is leaving, or has drained the server; it may come back
    GONE = auto()  # its member has left, or has failed while the server was drained
    FAILED = auto()


_SERVER_STATUS = {
    MemberStatus.NONE: ServerStatus.UNSEEN,
    MemberStatus.ALIVE: ServerStatus.ACTIVE,
    MemberStatus.LEAVING: ServerStatus.DRAINED,
    MemberStatus.LEFT: ServerStatus.GONE,
    MemberStatus.FAILED: ServerStatus.FAILED,
}
_DRAINED_SERVER_STATUS = _SERVER_STATUS | {
    MemberStatus.ALIVE: ServerStatus.DRAINED,
    MemberStatus.FAILED: ServerStatus.GONE,
}


class MemberObservation(Struct, frozen=True):
    """A member's current status and the servers that it advertises."""

    member: str
    status: MemberStatus
    registrations: tuple[Registration, ...] = ()
    said_by: tuple[str, ...] = ()  # the members that reported the status, unless the member did so itself
    drained_backends: frozenset[str] = frozenset()  # backends in which the member has drained its own servers
    service_addresses: frozenset[tuple[str, int]] = frozenset()  # includes services without a backend here
    holds: Mapping[ServerKey, tuple[Hold, ...]] = {}  # see `lb.policy.holds.holds_by_server`
    has_second_opinion: bool = False  # whether another member cannot reach the failed member either
    is_supervised: bool = False  # see `lb.policy.members.MemberState.is_supervised`

    def disowns(self, line: Registration) -> bool:
        """Return whether the member reports that the application of `line` is no longer at that address.

        That is the case if the member withdraws a container, because the container engine gives the address
        to the next container. It is also the case if the member now advertises another service there.
        """
        is_withdrawn = self.status is MemberStatus.ALIVE and all(
            c.key != line.key for c in self.registrations
        )
        return is_withdrawn and (bool(line.instance) or line.address in self.service_addresses)

    def status_of(self, key: ServerKey, status: MemberStatus) -> ServerStatus:
        """Return the status of the member's server `key`, given the member's own `status`."""
        is_drained = key[1] in self.drained_backends or key in self.holds
        if is_drained and any(each.key == key for each in self.registrations):
            return _DRAINED_SERVER_STATUS[status]
        return _SERVER_STATUS[status]


def is_on_offer(member_status: MemberStatus, server_status: ServerStatus, holds: tuple[Hold, ...]) -> bool:
    """Return whether a server belongs in the configuration, provided that its member advertises it.

    A fallback does although it is drained, because it may be needed after its host has rebooted.
    """
    if holds and all(hold.is_fallback for hold in holds):
        return member_status is MemberStatus.ALIVE
    return server_status is ServerStatus.ACTIVE


@dataclass(slots=True, eq=False)
class TrackedServer:
    """A server that is configured, was configured, or is waiting to be added.

    Only changes that matter to the load balancer are recorded.
    """

    key: ServerKey
    changed_at: float  # when the status or the registration last changed
    member_status: MemberStatus = MemberStatus.NONE  # NONE until gossip mentions the member
    status: ServerStatus = ServerStatus.UNSEEN
    said_by: tuple[str, ...] = ()  # the members that reported `status`
    registration: Registration | None = None  # the latest registration, or None if it was withdrawn
    line: Registration | None = None  # the configured line, or None
    # See `MemberObservation.disowns`. This lasts until the member advertises the server again.
    is_disowned: bool = False
    is_supervised: bool = False  # whether its application stops after its agent, under ``gossip run``
    holds: tuple[Hold, ...] = ()  # as of the last observation that had this server
    configured_at: float = LONG_AGO  # when the server was configured at its current address
    returned_at: float = LONG_AGO  # when the member joined or rejoined
    # A drained server is *released* when its member is told that it may stop the server.
    released_until: float | None = None  # the time by which it is expected to stop, or None if not released
    # These describe the current failure. See "Confirming a failure" in `lb.policy.rules`.
    confirmed_since: float | None = None
    has_second_opinion: bool = False
    has_outlived_agent: bool = False

    def observe(
        self,
        status: ServerStatus,
        registration: Registration | None,
        observation: MemberObservation,
        now: float,
    ) -> bool:
        """Record an observation made at `now`, and return whether it changed anything."""
        is_offered = is_on_offer(self.member_status, status, self.holds)
        if is_offered and registration is not None:
            self.is_disowned, self.is_supervised = False, observation.is_supervised
        if not is_offered:
            # Only a live member's tags are current. For other members, gossip repeats old tags.
            registration = self.registration
        if (status, registration) == (self.status, self.registration):
            return False
        if status is not self.status:
            self.confirmed_since = None
            self.has_second_opinion = observation.has_second_opinion
            self.has_outlived_agent = False
        if status is ServerStatus.ACTIVE and self._may_have_stopped():
            self.returned_at, self.released_until = now, None
        self.status, self.registration, self.changed_at = status, registration, now
        self.said_by = observation.said_by or (self.member,)
        return True

    def _may_have_stopped(self) -> bool:
        if self.status is ServerStatus.DRAINED:
            # A server that was never released has had no reason to stop, so its health check still holds.
            return self.released_until is not None
        return self.status in (ServerStatus.GONE, ServerStatus.FAILED)

    @property
    def member(self) -> str:
        """The name of the server's member."""
        return self.key[0]

    @property
    def backend(self) -> str:
        """The name of the server's backend."""
        return self.key[1]

    @property
    def hold(self) -> Hold | None:
        """The strictest hold that keeps the server out of rotation, if any."""
        return self.holds[-1] if self.holds else None

    @property
    def is_staying(self) -> bool:
        """Whether the member is alive and advertises this server."""
        return self.registration is not None and is_on_offer(self.member_status, self.status, self.holds)

    @property
    def is_fallback(self) -> bool:
        """Whether all that forbids requests to the server is a deploy that has failed a health check."""
        forbidding = [hold for hold in self.holds if hold.forbids_traffic]
        return bool(forbidding) and all(hold.is_fallback for hold in forbidding)

    @property
    def is_steady(self) -> bool:
        """Whether the server is staying, is configured as it is advertised, and has no hold."""
        return self.line == self.registration and self.is_staying and not self.holds

    @property
    def is_gone(self) -> bool:
        """Whether the member has left or has withdrawn this server."""
        is_withdrawn = self.status is ServerStatus.ACTIVE and self.registration is None
        return is_withdrawn or self.is_disowned or self.status is ServerStatus.GONE

    @property
    def is_missing(self) -> bool:
        """Whether the server is configured, but its member has failed or has never been seen."""
        is_unheard = self.status in (ServerStatus.FAILED, ServerStatus.UNSEEN)
        return self.line is not None and is_unheard and not self.is_disowned

    @property
    def has_weight(self) -> bool:
        """Whether the server has a weight above 0. The load balancer sends no requests to the others."""
        return self.line is not None and self.line.weight > 0

    @property
    def is_moving(self) -> bool:
        """Whether the member advertises a different address than the configured one."""
        registration, line = self.registration, self.line
        return (
            self.is_staying
            and registration is not None
            and line is not None
            and registration.endpoint != line.endpoint
        )

    def update_failure_timer(self, now: float, *, is_confirmed: bool) -> None:
        """Start the failure timer if the failure has just been confirmed. Reset it if it is not confirmed."""
        if not is_confirmed:
            self.confirmed_since = None
        elif self.confirmed_since is None:
            self.confirmed_since = now

    def set_line(self, line: Registration | None, now: float) -> None:
        """Set the server's configured line. None removes the server from the configuration."""
        if line is None or self.line is None or line.endpoint != self.line.endpoint:
            self.configured_at = now
        self.line = line
