"""Serf's event types and event filters, as used by IPC streams and event handlers.

The commands do not import this module, because its dependencies would slow their start. See docs/protocol 6.4
and 7.
"""

from typing import Self

from msgspec import Struct

from gossip.ipc.bodies import Member
from gossip.serf.effects import MemberFailed, MemberJoined, MemberLeft, MemberReaped, MemberUpdated
from gossip.serf.members import MemberStatus, SerfMember

MEMBER_EVENTS: dict[type, str] = {
    MemberJoined: "member-join",
    MemberLeft: "member-leave",
    MemberFailed: "member-failed",
    MemberUpdated: "member-update",
    MemberReaped: "member-reap",
}
"""The Serf event type for each membership effect.

Suspicions and intents are not listed. Serf has no events for them, so they stay internal.
"""
USER, QUERY, EVERYTHING = "user", "query", "*"
NAMED_KINDS = (USER, QUERY)
KINDS = frozenset((*MEMBER_EVENTS.values(), *NAMED_KINDS, EVERYTHING))

_STATUS = {status: status.name.lower() for status in MemberStatus}
_NO_VERSIONS = bytes(6)


def describe(member: SerfMember) -> Member:
    """Convert `member` to its IPC representation."""
    alive = member.alive
    # Pass the versions positionally. Keyword arguments take twice as long, and there can be thousands of
    # members.
    versions = alive.versions or _NO_VERSIONS
    return Member(alive.node, alive.addr, alive.port, member.tags, _STATUS[member.status], *versions)


class EventFilter(Struct, frozen=True):
    """A comma-separated list of event types, such as ``member-join``, ``user:NAME``, ``query`` or ``*``.

    The filter is stored as a set of (type, name) pairs. An empty name matches every name, and an empty filter
    matches every event.
    """

    wanted: frozenset[tuple[str, str]]

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a filter.

        Raises:
            ValueError: an element of the list is not an event type.
        """
        wanted = set()
        for element in (text or EVERYTHING).split(","):
            kind, colon, name = element.partition(":")
            if kind not in KINDS or (colon and kind not in NAMED_KINDS):
                raise ValueError(f"{element!r} is not a kind of event")
            wanted.add((kind, name))
        return cls(frozenset(wanted))

    def admits(self, kind: str, name: str = "") -> bool:
        """Return whether the filter matches an event of type `kind`.

        `name` is the name of the user event or query, if the event has one.
        """
        wanted = self.wanted
        return (EVERYTHING, "") in wanted or (kind, "") in wanted or (bool(name) and (kind, name) in wanted)
