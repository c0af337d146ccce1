"""Which departed members a display shows first. Where hosts are replaced, they outnumber the live members."""

from heapq import nlargest

from gossip.ipc.overview_bodies import MemberOverview, Overview

DEPARTED = ("failed", "left")
RECENT_DEPARTURE = 600.0
"""Seconds for which a failure or a leave counts as recent. dashboard.html repeats both limits."""
MAX_PROMINENT = 5
"""How many recent failures, and how many recent leaves, are shown with the live members."""


def is_recent(member: MemberOverview, cluster: Overview) -> bool:
    """Return whether the status of `member` has changed within `RECENT_DEPARTURE`."""
    return cluster.now - member.since <= RECENT_DEPARTURE * 1000


def earlier_departures(cluster: Overview) -> set[str]:
    """Return the names of all failed and left members, except for the latest recent ones."""
    earlier: set[str] = set()
    for status in DEPARTED:
        departed = [member for member in cluster.members if member.status == status]
        latest = nlargest(MAX_PROMINENT, departed, key=lambda member: member.since)
        earlier.update(member.name for member in departed)
        earlier.difference_update(member.name for member in latest if is_recent(member, cluster))
    return earlier
