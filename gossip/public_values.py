"""The values that cross the Python API, for an embedded agent and for `AgentClient` alike.

A program receives immutable snapshots of members. Its arguments are checked here, before they reach the
protocol code.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NoReturn

from gossip.errors import ConfigError
from gossip.serf.effects import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.pattern import contained
from gossip.serf.queries import QueryRequest
from gossip.settings.duration import parse_duration
from gossip.settings.lenient import quoted
from gossip.wire.messages import Alive

Event = MemberJoined | MemberUpdated | MemberFailed | MemberLeft | MemberReaped | UserEventReceived
"""Any event that a subscription yields."""

PRESENT = (MemberStatus.ALIVE, MemberStatus.LEAVING)
"""The statuses of members that take part in the cluster."""
QUERY_TIMEOUT = 5.0
"""Default seconds for which a program's query collects responses."""


class MemberSnapshot(SerfMember):
    """A member as it was at one moment. Two snapshots are equal if their documented attributes are equal."""

    __slots__ = ()

    def __init__(self, alive: Alive, status: MemberStatus, row: SerfMember | None = None) -> None:
        """Copy the remaining attributes from `row`, the member table's entry, if there is one."""
        row = row or SerfMember(alive, status, 0, 0.0)
        values = {name: getattr(row, name) for name in SerfMember.__slots__}
        for name, value in (values | {"alive": alive, "status": status}).items():
            object.__setattr__(self, name, value)

    @classmethod
    def of(cls, row: SerfMember, status: MemberStatus | None = None) -> "MemberSnapshot":
        """Return the current state of the member table's entry `row`, optionally with another status."""
        return cls(row.alive, row.status if status is None else status, row)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"cannot set {name}: a member is immutable")

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, MemberSnapshot):
            return NotImplemented
        return self._identity() == other._identity()

    def __hash__(self) -> int:
        return hash(self._identity())

    def __reduce__(self) -> tuple[object, ...]:
        return MemberSnapshot, (self.alive, self.status)

    def _identity(self) -> tuple[object, ...]:
        return self.name, self.address, self.status, frozenset(self.tags.items())


def initial_events(members: Iterable[SerfMember]) -> Iterator[MemberJoined]:
    """Yield the events with which a subscription starts: one for each member that is present."""
    return (MemberJoined(member) for member in members if member.status in PRESENT)


def text_tags(tags: Mapping[str, str | int]) -> dict[str, str]:
    """Return `tags` with whole numbers converted to text. Peers would ignore a tag that is not text.

    Raises:
        ConfigError: a name is not a string, or a value is neither a string nor a whole number.
    """
    for name, value in tags.items():
        if not isinstance(name, str) or isinstance(value, bool) or not isinstance(value, str | int):
            raise ConfigError(f"tags: expected a string as name and value, got {quoted({name: value})}")
    return {name: f"{value}" for name, value in tags.items()}


def check_message(name: object, payload: object) -> None:
    """Check the types of a user event's or a query's name and payload.

    Raises:
        TypeError: `name` is not a string, or `payload` is not bytes.
    """
    if not isinstance(name, str):
        raise TypeError(f"name must be str, not {type(name).__name__}")
    if not isinstance(payload, bytes | bytearray):
        raise TypeError(f"payload must be bytes, not {type(payload).__name__}: encode it first")


def query_request(
    name: str, payload: bytes, nodes: Iterable[str], tags: Mapping[str, str], timeout: float
) -> QueryRequest:
    """Return the request for a program's query. `nodes` may also be a single name.

    Raises:
        TypeError: see `check_message`.
        ConfigError: `timeout` is not a positive duration, or a value of `tags` is not a regular expression.
    """
    check_message(name, payload)
    patterns = text_tags(tags)
    try:
        seconds = parse_duration(timeout)
        for pattern in patterns.values():
            contained(pattern)
    except (TypeError, ValueError) as error:
        raise ConfigError(f"query {quoted(name)}: {error}") from None
    if not seconds:
        raise ConfigError(f"query {quoted(name)}: expected a timeout of more than 0s")
    names = (nodes,) if isinstance(nodes, str) else tuple(nodes)
    return QueryRequest(
        name=name,
        payload=bytes(payload),
        nodes=names,
        tags=patterns,
        wants_acks=False,
        timeout=float(seconds),
    )


def count_recipients(request: QueryRequest, members: Iterable[SerfMember]) -> int:
    """Return how many of `members` the filters of `request` select. The query can end when all respond."""
    selected = [member for member in members if member.status in PRESENT]
    if request.nodes:
        selected = [member for member in selected if member.name in request.nodes]
    for tag, pattern in request.tags.items():
        matches = contained(pattern)
        selected = [member for member in selected if matches(member.tags.get(tag, ""))]
    return len(selected)
