"""What members ask load balancers, as Serf queries: whether they still use a server, or use it again.

A load balancer is an alive member with the tag ``lb_drain``. Only the member itself can ask about its
servers. The payload is empty for a leave; otherwise it has the names of services, or ``*`` for all of them,
and the member runs on. Pure.
"""

from gossip.serf.tags import SERVICE

TAG = "lb_drain"
ANSWERS_USE = "2"
"""The tag's value from the version on that answers `USE`, too; before that it was 1."""
ROLE, BALANCER = "role", "lb"

DRAIN = "lb-drain"
"""Answered as soon as no process of the balancer has a request left there, or just before the query ends."""
DRAINED, NOT_MINE, LAST, CUT = b"drained", b"not-mine", b"last", b"cut"
"""No request is left; there is no such server; none could take over; some were left at the end."""
SERVING = b"serving"
"""New requests still go there, and why. Only members that run on are told: they can wait."""
ALONE = b"no other server of its backend answers"
"""Why, if all others are on their way out, too."""

USE = "lb-use"
"""Answered as soon as the balancer sends requests to all of these servers, or just before the query ends."""
USED, UNUSED, HELD = b"used", b"unused", b"held"
"""It does; it does not yet, and why; it does not because a person told it so."""

ALL = "*"
WORDS = b": "
"""Between an answer and its reason."""

OUT, OUT_OTHER = "out.", "out:"
"""How the tag of a service begins while it wants no requests, and what precedes any other, such as ``role``.
Those of services do not get longer: all tags together have 512 bytes."""


def out_name(tag: str) -> str:
    """Return the name of a server's tag while its member wants no requests there."""
    return OUT + tag.removeprefix(SERVICE) if tag.startswith(SERVICE) else OUT_OTHER + tag


def in_name(tag: str) -> str:
    """Return the name of a tag when all servers of its member are in use."""
    return SERVICE + tag.removeprefix(OUT) if tag.startswith(OUT) else tag.removeprefix(OUT_OTHER)


def names_of(payload: bytes) -> frozenset[str] | None:
    """Return the services that a query is about, None for all."""
    names = frozenset(payload.decode("utf-8", "replace").split())
    return None if not names or ALL in names else names
