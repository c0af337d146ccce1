"""Decides which servers HAProxy can delete without using freed memory afterwards. No I/O.

``del server`` does not check everything that can refer to a server, in any version up to 3.0. The server's
counters do not show these references either:

- A request that waits for its retry, or whose cookie has just chosen the server.
- A response that the server has finished, and that a slow client has not read yet.
- A Prometheus scrape that has paused at the server's row, because its buffer is full.

``show sess`` lists all of them as *streams*. A server in maintenance gets no new request. So once such a
server is absent from that list, no request refers to the server again.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from lb.policy.view import ServerName, Servers

MAX_LISTED_REQUESTS = 10_000
"""With more requests in flight, the streams are not listed. The list takes about 300 bytes per request."""
MAX_INSPECTED_APPLETS = 1000
LISTED_PER_SECOND = 100
"""The average number of streams that a blocked deletion lists. HAProxy serves no request while it lists."""
MAX_UNVERIFIED_TIME = 600
"""Seconds in maintenance after which only a listed request keeps a server from being deleted."""

_SET_DEADLINE = "experimental-mode on;set var proc.lb_deleting_until"
LIST_STREAMS = f"{_SET_DEADLINE} date(10);show sess"
"""Until that deadline, the built-in template keeps new scrapes away from servers in maintenance."""
END_DELETION = f"{_SET_DEADLINE} int(0)"

_ESTABLISHED = 8  # the state SC_ST_EST in HAProxy's source
_APPLET_STREAM = re.compile(
    rf"(?m)^(0x\w+): \S+ \S+ fe=(?!GLOBAL )\S+ be=\S+ srv=<none> .* scb=\[{_ESTABLISHED},"
)
"""Captures the ID of a stream to which an *applet* of HAProxy responds, except for commands.

``scb`` is the side that faces the server. If it is established although there is no server, it has an applet.
"""
_SCRAPE = re.compile(r" applet=(?!<(?:CACHE|PEER|SYSLOG|CLI)>)")
"""Matches a stream's details if its applet may walk through the servers, as the stats page does too."""
_SERVER = re.compile(r" be=(\S+) srv=(\S+) ")


class Closed(NamedTuple):
    """Since when a removed server is idle and in maintenance, and when its deletion is tried again."""

    since: float
    retry_at: float


def can_list_streams(servers: Servers) -> bool:
    """Return whether the list of streams is short enough to be read."""
    return sum(server.requests for server in servers.values()) <= MAX_LISTED_REQUESTS


def detail_commands(streams: str) -> list[str]:
    """Return the commands that name the applets in `streams`, which is the response to `LIST_STREAMS`."""
    return [f"show sess {stream}" for stream in _APPLET_STREAM.findall(streams)]


def next_attempt(closed: Closed, streams: str, now: float) -> Closed:
    """Return `closed` after an attempt. The first retry is not delayed, because most references end soon."""
    delay = 0 if now == closed.since else streams.count("\n") // LISTED_PER_SECOND
    return Closed(closed.since, now + delay)


def deletable(
    closed: Mapping[ServerName, Closed], streams: str, details: str | None, now: float
) -> list[ServerName]:
    """Return the `closed` servers that nothing refers to.

    `details` are the responses to `detail_commands`, or None if there were too many streams to inspect.
    """
    in_use = {ServerName(*name) for name in _SERVER.findall(streams)}
    unused = [name for name in closed if name not in in_use]
    if details is None or _SCRAPE.search(details):
        return [name for name in unused if now >= closed[name].since + MAX_UNVERIFIED_TIME]
    return unused
