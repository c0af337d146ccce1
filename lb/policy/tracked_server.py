"""One server of one member: what gossip says of the member, what it asks for, and its line in the file."""

import math

from msgspec import Struct

from gossip.serf.members import MemberStatus
from lb.policy.plan import Registration, ServerKey


class MemberObservation(Struct, frozen=True):
    """A member's current status and the servers that it asks for in gossip."""

    member: str
    status: MemberStatus
    claims: tuple[Registration, ...] = ()
    said_by: tuple[str, ...] = ()  # the reporters, if not the member itself
    out: frozenset[str] = frozenset()  # backends in which it wants no requests for now, although it is alive
    service_addresses: frozenset[tuple[str, int]] = frozenset()  # includes services without a backend here

    def disowns(self, line: Registration) -> bool:
        """Return whether the member reports that the application of `line` is no longer at that address.

        That is the case if the member withdraws a container, because the container engine gives the address
        to the next container. It is also the case if the member now advertises another service there.
        """
        is_withdrawn = self.status is MemberStatus.ALIVE and all(c.key != line.key for c in self.claims)
        return is_withdrawn and (bool(line.instance) or line.address in self.service_addresses)

    def status_of(self, backend: str, status: MemberStatus) -> MemberStatus:
        """Return the status of its server in `backend`, if the member's own is `status`.

        A server that is taken out for a while is as one that leaves: it is drained, and comes back. If its
        agent fails meanwhile, it has left: nobody wants requests there.
        """
        away = {MemberStatus.ALIVE: MemberStatus.LEAVING, MemberStatus.FAILED: MemberStatus.LEFT}
        return away.get(status, status) if backend in self.out else status


class TrackedServer:
    """A server that is, was or wants to be in the file. Only changes that matter to the balancer count."""

    __slots__ = (
        "agreed_since",
        "changed_at",
        "claim",
        "is_disowned",
        "key",
        "listed",
        "listed_at",
        "released_until",
        "returned_at",
        "said_by",
        "status",
    )

    def __init__(self, key: ServerKey, listed: Registration | None, now: float) -> None:
        self.key = key
        self.status = MemberStatus.NONE  # in an old file, but not mentioned by gossip yet
        self.claim = listed  # what the member asked for last, None if it is no longer a server
        self.listed = listed  # its line in the file
        self.is_disowned = (
            False  # see `MemberObservation.disowns`; lasts until the member advertises the server again
        )
        self.listed_at = -math.inf  # when it got this place in the file
        self.returned_at = -math.inf if listed else now  # when its member came, or came back
        self.released_until = -math.inf  # until when it is expected to stop, because it was told that it may
        self.changed_at = now  # status or claim
        self.agreed_since: float | None = None  # since when the balancer has not contradicted its failure
        self.said_by: tuple[str, ...] = ()  # the reporters of `status`

    def see(
        self, status: MemberStatus, claim: Registration | None, said_by: tuple[str, ...], now: float
    ) -> bool:
        """Process a sighting at `now` and return whether it changes anything."""
        if status is MemberStatus.ALIVE and claim is not None:
            self.is_disowned = False
        if status is not MemberStatus.ALIVE:
            claim = self.claim  # only an alive member speaks for itself; of others, gossip repeats old words
        if (status, claim) == (self.status, self.claim):
            return False
        if status is not self.status:
            self.agreed_since = None
        if status is MemberStatus.ALIVE and self.status not in (MemberStatus.ALIVE, MemberStatus.NONE):
            self.returned_at, self.released_until = now, -math.inf
        self.status, self.claim, self.changed_at = status, claim, now
        self.said_by = said_by or (self.member,)
        return True

    @property
    def member(self) -> str:
        """The name of its member."""
        return self.key[0]

    @property
    def backend(self) -> str:
        """The name of its backend."""
        return self.key[1]

    @property
    def is_staying(self) -> bool:
        """Whether its member is alive and wants it to be a server."""
        return self.status is MemberStatus.ALIVE and self.claim is not None

    @property
    def is_gone(self) -> bool:
        """Whether its member left, or announced that this is no longer a server."""
        is_withdrawn = self.status is MemberStatus.ALIVE and self.claim is None
        return is_withdrawn or self.is_disowned or self.status is MemberStatus.LEFT

    @property
    def is_missing(self) -> bool:
        """Whether it is in the file and its member failed without a leave, or was never seen at all."""
        is_silent = self.status in (MemberStatus.FAILED, MemberStatus.NONE)
        return self.listed is not None and is_silent and not self.is_disowned

    @property
    def has_weight(self) -> bool:
        """Whether the server has a weight above 0. The load balancer sends no requests to the others."""
        return self.listed is not None and self.listed.weight > 0

    @property
    def is_moving(self) -> bool:
        """Whether its member announces another place than that in the file."""
        claim, listed = self.claim, self.listed
        return self.is_staying and claim is not None and listed is not None and claim.place != listed.place

    def agree(self, now: float, *, is_agreed: bool) -> None:
        """Note whether the balancer agrees at `now` that a missing server is gone."""
        if not is_agreed:
            self.agreed_since = None
        elif self.agreed_since is None:
            self.agreed_since = now

    def list(self, line: Registration | None, now: float) -> None:
        """Give it another line in the file, or none."""
        if line is None or self.listed is None or line.place != self.listed.place:
            self.listed_at = now
        self.listed = line
