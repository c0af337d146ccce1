"""Checks that the protocol versions of all members are compatible (memberlist's `verifyProtocol`).

Each member advertises six bytes: the minimum, maximum and current version of memberlist's protocol, and the
same three for Serf's protocol. Every member must support the current version of every other member. If a
member list breaks this rule, a Serf peer rejects the whole push/pull. A single incompatible member would
therefore make the cluster impossible to join, so such a member is kept out of the table.
"""

from collections.abc import Iterable
from operator import contains

from gossip.errors import RemoteProtocolError
from gossip.wire.messages import MemberState, NodeState
from gossip.wire.schema import VERSION_BYTES

KINDS = (("protocol", 0, 1, 2), ("delegate protocol", 3, 4, 5))
"""For each protocol: its name, and the byte positions of its minimum, maximum and current version."""


class Versions:
    """Counts, for each of the six version bytes, how many members advertise each value."""

    __slots__ = ("_counts",)

    def __init__(self) -> None:
        self._counts: list[dict[int, int]] = [{} for _ in range(VERSION_BYTES)]

    def add(self, versions: bytes, members: int = 1) -> None:
        """Count `members` more members that advertise these six version bytes."""
        for counts, version in zip(self._counts, versions, strict=True):
            counts[version] = counts.get(version, 0) + members

    def remove(self, versions: bytes) -> None:
        """Remove a member's six version bytes from the counts."""
        for counts, version in zip(self._counts, versions, strict=True):
            counts[version] -= 1
            if not counts[version]:
                del counts[version]

    def verify(self, name: str, versions: bytes) -> None:
        """Check that the member `name` with `versions` is compatible with all counted members.

        Raises:
            RemoteProtocolError: the versions are incompatible, so the member must not be added.
        """
        if all(map(contains, self._counts, versions)):
            return  # the counted versions are compatible with each other
        for kind, low, high, current in KINDS:
            floor = max(versions[low], *self._counts[low])
            ceiling = min(versions[high], *self._counts[high])
            if not floor <= versions[current] <= ceiling:
                raise RemoteProtocolError(
                    f"node {name!r} {kind} version ({versions[current]}) is incompatible: "
                    f"[{floor}, {ceiling}]"
                )
            lowest, highest = min(self._counts[current]), max(self._counts[current])
            if versions[low] > lowest or versions[high] < highest:
                raise RemoteProtocolError(
                    f"node {name!r} understands {kind} versions [{versions[low]}, {versions[high]}]: "
                    f"other members use [{lowest}, {highest}]"
                )

    def verify_any(self, rows: Iterable[NodeState]) -> None:
        """Check that at least one alive member in a push/pull has compatible versions.

        The check also passes if `rows` has no alive members. An incompatible peer sends only incompatible
        entries. The entries of any other peer are checked individually later, because one incompatible member
        is not a reason to reject the peer that lists it.

        Raises:
            RemoteProtocolError: no alive member is compatible, so the whole push/pull must be rejected.
        """
        problem: RemoteProtocolError | None = None
        tried: set[bytes] = set()  # a cluster has only a few distinct version combinations
        for row in rows:
            if row.state is not MemberState.ALIVE or row.versions in tried:
                continue
            if len(row.versions) != VERSION_BYTES:
                return
            tried.add(row.versions)
            try:
                self.verify(row.name, row.versions)
            except RemoteProtocolError as error:
                problem = problem or error
            else:
                return
        if problem is not None:
            raise problem
