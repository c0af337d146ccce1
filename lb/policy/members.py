"""A member with its tags parsed. The status and the queries read this type, and never a tag."""

from collections.abc import Iterable, Mapping

from msgspec import Struct

from gossip.drain import protocol
from gossip.drain.hold_query import tags_digest
from gossip.drain.holds import ROLE_PREFIX, Hold, Target, advertised, holds_in
from gossip.drain.releases import releases_in
from gossip.drain.targets import all_targets, listens_at
from gossip.serf.members import MemberStatus
from gossip.serf.tags import SUPERVISED
from lb.policy.plan import (
    MemberFact,
    PlanConfig,
    Registration,
    Rejection,
    RejectionKind,
    Server,
    as_if_undrained,
    read_registrations,
)


class MemberState(Struct, frozen=True, kw_only=True):
    """One member at one moment. Its services count whether or not its host has drained them."""

    name: str
    status: MemberStatus
    changed_at: float  # when `status` last changed, in monotonic seconds
    tags_digest: int  # identifies the tags from which the following fields were read
    is_balancer: bool  # whether it answers drain queries
    is_supervised: bool  # whether ``gossip run`` starts its agent together with its application
    registrations: tuple[Registration, ...]
    rejections: tuple[Rejection, ...]
    targets: tuple[Target, ...]  # everything that a deploy can name on this member
    role_service: str | None  # the `Target.service` that stands for its role tag, if it has that tag
    holds: tuple[Hold, ...]  # oldest first
    releases: Mapping[str, str]  # by `Target.service`

    @property
    def is_present(self) -> bool:
        """Whether the member's agent is running."""
        return self.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)

    @property
    def invalid_servers(self) -> list[Rejection]:
        """The rejections, except those of services for which this load balancer has no backend."""
        return [each for each in self.rejections if each.kind is not RejectionKind.UNKNOWN_BACKEND]

    def covers(self, targets: Iterable[Target], server: Registration | Server) -> bool:
        """Return whether `targets` include this member's `server`."""
        services = {server.backend, self._service_in(server.backend)}
        address = server.host, server.port
        return any(target.service in services and listens_at(target, address) for target in targets)

    def holds_of(self, server: Registration | Server) -> list[Hold]:
        """Return the deploys and drains that cover this member's `server`, in any phase, oldest first."""
        return [hold for hold in self.holds if self.covers(hold.targets, server)]

    def release_in(self, backend: str) -> str:
        """Return the release that the member runs in `backend`, or "" if the release has no name."""
        return self.releases.get(self._service_in(backend), "") if self.releases else ""

    def _service_in(self, backend: str) -> str:
        """Return the `Target.service` by which the member's deploys refer to its servers in `backend`."""
        if self.role_service is None or Target(backend) in self.targets:
            return backend
        return self.role_service


def read_member(fact: MemberFact, changed_at: float, config: PlanConfig) -> MemberState:
    """Parse the tags of a member."""
    registrations, rejections = read_registrations(as_if_undrained(fact), config)
    has_role = config.role_tag in advertised(fact.tags)
    return MemberState(
        name=fact.name,
        status=fact.status,
        changed_at=changed_at,
        tags_digest=tags_digest(fact.tags),
        is_balancer=protocol.TAG in fact.tags,
        is_supervised=SUPERVISED in fact.tags,
        registrations=tuple(registrations),
        rejections=tuple(rejections),
        targets=all_targets(fact.tags, config.role_tag),
        role_service=ROLE_PREFIX + config.role_tag if has_role else None,
        holds=tuple(holds_in(fact.tags)),
        releases=releases_in(fact.tags),
    )
