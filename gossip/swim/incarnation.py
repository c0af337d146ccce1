"""Limits on how fast incarnation numbers may increase.

Only a member itself increases its incarnation number: by one for each refutation and for each change of
metadata (SWIM section 4.2, `nextIncarnation` in memberlist's `state.go`). The number has 32 bits. A forged
message with a very high number could exhaust that range and leave the member unable to refute. This module
therefore limits how far a member's incarnation may increase in a given time, and how high the incarnation of
a new member may be.

This agent starts with the current Unix time as its incarnation, so that each run starts above all of its
previous runs. Serf agents always start at 1.

A restart can therefore raise an incarnation by any amount. This node's wall clock cannot judge that rise,
because either member's clock may be wrong. So the rate limit applies only above `LATEST_START`.
"""

from gossip.errors import RemoteProtocolError
from gossip.swim.member import Member
from gossip.wire.messages import MAX_U32

MAX_INCARNATION_RISE = 2**16
"""How far a known member's incarnation may increase within `RISE_WINDOW`.

A real member would reach this limit only by refuting a thousand times per second. At this rate, forged
messages need 11 days to push a member from `LATEST_START` to the highest incarnation.
"""

RISE_WINDOW = 60.0
"""The period, in seconds, to which `MAX_INCARNATION_RISE` applies."""

MAX_STEP = 4
"""An increase of up to this size is always allowed, so that a refutation is never rejected."""

LAST_INCARNATION = MAX_U32 - 1
"""The highest incarnation that is accepted. A message with the next number could not be refuted."""

MAX_FIRST_INCARNATION = 2**32 - 2**24
"""The highest incarnation accepted for a new member, or for a previous run of this node.

Unix time stays below this value until the year 2105. The numbers above it are reserved for refutations.
"""

LATEST_START = 3 * 2**30
"""A member may jump to any incarnation up to this Unix time, which is in the year 2072."""

MIN_TIMESTAMP_INCARNATION = 2**30
"""Incarnations that started from Unix time are above this value.

Serf agents start at 1, so their incarnation does not show when they started.
"""


def first_incarnation(seconds: float) -> int:
    """Return the initial incarnation for an agent that starts at the Unix time `seconds`.

    The result is normally above the incarnations of all previous runs. If the clock is wrong, the result is
    still valid, and the member refutes any messages about its previous run.
    """
    return max(1, min(int(seconds), MAX_FIRST_INCARNATION))


def verify_first(name: str, incarnation: int) -> None:
    """Check the incarnation of a member that is not known yet.

    Raises:
        RemoteProtocolError: the incarnation is above `MAX_FIRST_INCARNATION`.
    """
    if incarnation > MAX_FIRST_INCARNATION:
        raise RemoteProtocolError(
            f"member {name!r} begins at incarnation {incarnation}: expected at most {MAX_FIRST_INCARNATION}"
        )


def verify_accusation(member: Member, incarnation: int, now: float, present: int = 0) -> None:
    """Check that `member` would be able to refute a suspect or dead message with `incarnation`.

    Raises:
        RemoteProtocolError: the refutation would need an incarnation that `verify_rise` rejects.
    """
    if incarnation > member.incarnation:
        verify_rise(member, incarnation + 1, now, present)


def verify_rise(member: Member, incarnation: int, now: float, present: int = 0) -> None:
    """Check that `incarnation` does not exceed the `highest_incarnation` allowed for `member`.

    Raises:
        RemoteProtocolError: the incarnation would increase too far.
    """
    limit = highest_incarnation(member, now, present)
    if incarnation > limit:
        raise RemoteProtocolError(
            f"incarnation of {member.name!r} would rise from {member.incarnation} to {incarnation}: "
            f"expected at most {limit}"
        )


def highest_incarnation(member: Member, now: float, present: int = 0) -> int:
    """Return the highest incarnation that is currently acceptable for `member`.

    The result never exceeds `LAST_INCARNATION`. Apart from that, it is the highest of these values:

    - The member's current incarnation plus `MAX_STEP`.
    - The member's incarnation at the start of the current `RISE_WINDOW`, plus `MAX_INCARNATION_RISE`.
    - `present` plus `MAX_INCARNATION_RISE`.

    The last value allows for restarts. `present` is the highest incarnation that a member may start with.
    """
    if now - member.rise_since >= RISE_WINDOW:
        member.rise_from, member.rise_since = member.incarnation, now
    limit = max(max(member.rise_from, present) + MAX_INCARNATION_RISE, member.incarnation + MAX_STEP)
    return min(limit, LAST_INCARNATION)
