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

from lb.policy.view import ServerName, Servers

MAX_LISTED_REQUESTS = 10_000
"""With more requests in flight, the streams are not listed. The list takes about 300 bytes per request."""
MAX_UNVERIFIED_TIME = 600
"""Seconds in maintenance after which only a listed request keeps a server from being deleted."""

_SET_DEADLINE = "experimental-mode on;set var proc.lb_deleting_until"
LIST_STREAMS = f"{_SET_DEADLINE} date(10);show sess"
"""Until that deadline, the built-in template keeps new scrapes away from servers in maintenance."""
END_DELETION = f"{_SET_DEADLINE} int(0)"

_SCRAPE = re.compile(r" fe=(?!GLOBAL )\S+ be=\S+ srv=<none> .* age=\d+s .* scb=\[8,")
"""Matches a stream to which HAProxy itself is responding, except commands and streams older than a minute.

The list does not name the service, so the stats page and the cache match too. Old streams are those of peers.
"""
_SERVER = re.compile(r" be=(\S+) srv=(\S+) ")


def can_list_streams(servers: Servers) -> bool:
    """Return whether the list of streams is short enough to be read."""
    return sum(server.requests for server in servers.values()) <= MAX_LISTED_REQUESTS


def deletable(closed_at: Mapping[ServerName, float], streams: str | None, now: float) -> list[ServerName]:
    """Return the servers that nothing refers to. `closed_at` says since when each is in maintenance.

    `streams` is the response to `LIST_STREAMS`, or None if the streams were not listed.
    """
    closed = list(closed_at)
    if streams is None or _SCRAPE.search(streams):
        closed = [name for name in closed if now >= closed_at[name] + MAX_UNVERIFIED_TIME]
    in_use = {ServerName(*name) for name in _SERVER.findall(streams or "")}
    return [name for name in closed if name not in in_use]
