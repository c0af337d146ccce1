"""Reads the global lines that limit the number of HAProxy's connections."""

from collections.abc import Sequence

from lb.haproxy.config.parser import Section, global_lines

DESCRIPTORS_PER_CONNECTION = 2
"""One descriptor for the client side and one for the server side. HAProxy's own few are ignored."""
LOW_MAXCONN = 8192
"""The highest ``maxconn`` that counts as low. HAProxy derives it from a limit of 16,384 file descriptors.

A waiting request can use two connections, so a low ``maxconn`` narrows the default wait. To reach a higher
``maxconn`` in a short outage, a site needs hundreds of requests per second.
"""
LOW_MAXCONN_LINE = "set-var proc.lb_has_low_maxconn bool(true)"
"""The global line that records a low ``maxconn``, for a start at which HAProxy does not run yet."""


def is_low(maxconn: int) -> bool:
    """Return whether a HAProxy with this `maxconn` lacks the room for the whole default wait."""
    return maxconn <= LOW_MAXCONN


def records_low_maxconn(sections: Sequence[Section]) -> bool:
    """Return whether `sections` have `LOW_MAXCONN_LINE`."""
    return any(line.directive == LOW_MAXCONN_LINE for line in global_lines(sections))


def global_limits(sections: Sequence[Section], keyword: str) -> list[int]:
    """Return the limits of the global lines with `keyword`, except 0, with which HAProxy chooses a limit."""
    lines = (line.words for line in global_lines(sections))
    limits = (int(words[-1]) for words in lines if words[0] == keyword and words[-1].isdecimal())
    return [limit for limit in limits if limit]


def limits_connections(sections: Sequence[Section]) -> bool:
    """Return whether a global line sets ``maxconn``, or makes HAProxy choose a low value."""
    if global_limits(sections, "maxconn"):
        return True
    descriptor_limits = global_limits(sections, "fd-hard-limit")
    return any(is_low(limit // DESCRIPTORS_PER_CONNECTION) for limit in descriptor_limits)
