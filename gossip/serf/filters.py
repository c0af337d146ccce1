"""Query filters, which select the members that should respond to a query (docs/protocol 5.6).

Any peer can send a query with arbitrary filters, and every member has to evaluate them. To limit the CPU time
that this takes, the cost ("effort") of the filters is estimated first. A query that is too expensive is
rejected: it is neither evaluated nor rebroadcast.
"""

from collections.abc import Iterable, Mapping, Sequence

from gossip.errors import RemoteProtocolError
from gossip.serf.pattern import complexity, contained
from gossip.wire.query_codec import NodeFilter, TagFilter, decode_filter, encode_filter

MAX_EFFORT = 500_000
"""Effort budget shared by all queries in one input, such as one datagram.

With the slowest patterns found so far, the full budget takes two milliseconds.
"""
FILTER_EFFORT = 12_800
"""Base effort of every filter. It limits one input to 39 filters."""
VALUE_EFFORT = 32
"""Fixed cost of matching a pattern, expressed as extra characters of the tag value."""

Filter = NodeFilter | TagFilter | None
"""A decoded filter. None represents a malformed filter, which matches no member."""


def encode_filters(nodes: tuple[str, ...], tags: Mapping[str, str]) -> tuple[bytes, ...]:
    """Encode the filters of a query.

    `nodes` lists the member names to select; if it is empty, any name matches. `tags` maps tag names to the
    regular expressions that their values must match.
    """
    wanted = (NodeFilter(nodes),) if nodes else ()
    return tuple(map(encode_filter, (*wanted, *(TagFilter(tag, tags[tag]) for tag in sorted(tags)))))


def read_filters(filters: Sequence[bytes], effort: int) -> list[Filter]:
    """Decode `filters`.

    Raises:
        RemoteProtocolError: the base effort of this many filters exceeds the remaining budget, `effort`.
    """
    if len(filters) * FILTER_EFFORT > effort:
        raise RemoteProtocolError(f"too many query filters in one message: {len(filters)}")
    return [_read(data) for data in filters]


def effort_of(filters: Iterable[Filter], tags: Mapping[str, str]) -> int:
    """Estimate the effort of matching `filters` against a member that has `tags`."""
    effort = 0
    for wanted in filters:
        effort += FILTER_EFFORT
        if isinstance(wanted, TagFilter):
            effort += complexity(wanted.expression) * (VALUE_EFFORT + len(tags.get(wanted.tag, "")))
    return effort


def matches(filters: Iterable[Filter], name: str, tags: Mapping[str, str]) -> bool:
    """Return whether all `filters` match the member with this `name` and these `tags`.

    A malformed filter never matches. A missing tag is treated as an empty string.
    """
    return all(_matches(wanted, name, tags) for wanted in filters)


def _read(data: bytes) -> Filter:
    try:
        return decode_filter(data)
    except RemoteProtocolError:
        return None


def _matches(wanted: Filter, name: str, tags: Mapping[str, str]) -> bool:
    if isinstance(wanted, TagFilter):
        try:
            return contained(wanted.expression)(tags.get(wanted.tag, ""))
        except ValueError:
            return False
    return wanted is not None and name in wanted.nodes
