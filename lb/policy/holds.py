"""Matches a member's holds (`gossip.drain.holds`) with the servers that the member advertises."""

from typing import NamedTuple

from gossip.drain.holds import Hold
from lb.policy.members import MemberState
from lb.policy.plan import Server, ServerKey


class HeldServers(NamedTuple):
    """The servers that must get no requests at all, not even from clients with a sticky session."""

    servers: frozenset[Server] = frozenset()
    stopping: frozenset[Server] = frozenset()  # those that a deploy stops now, whatever requests they have
    unknown: frozenset[Server] = frozenset()  # gossip has not mentioned their members since the start
    fallbacks: frozenset[Server] = frozenset()  # see `lb.policy.rules`; also in `servers` unless needed
    unresponsive: frozenset[Server] = frozenset()  # drained because their hosts hang
    absent: frozenset[Server] = frozenset()  # see `lb.policy.absent_servers`
    leaving: frozenset[Server] = frozenset()  # their members are leaving, and their backends' requests wait


def holds_by_server(member: MemberState) -> dict[ServerKey, tuple[Hold, ...]]:
    """Return the holds that keep each of the member's servers out of rotation. The strictest comes last."""
    found = {}
    for registration in member.registrations if member.holds else ():
        if holds := [hold for hold in member.holds_of(registration) if hold.is_out]:
            found[registration.key] = tuple(sorted(holds, key=lambda hold: hold.forbids_traffic))
    return found
