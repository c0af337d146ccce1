"""Decides which servers HAProxy can delete without using freed memory afterwards. No I/O.

``del server`` does not check everything that can refer to a server, in any version up to 3.0. The server's
counters do not show these references either:

- A request that waits for its retry, or whose cookie has just chosen the server.
- A response that the server has finished, and that a slow client has not read yet.
- A Prometheus scrape that has paused at the server's row, because its buffer is full.

``show sess`` lists all of them as *streams*. A server in maintenance gets no new request. So once such a
server is absent from that list, no request refers to the server again.

Other references can last as long as the worker, and `Reference` lists them. A server with such a reference is
*kept*: it stays in maintenance, and is checked again from time to time. A reload removes all kept servers.
"""

import re
from collections.abc import Collection, Mapping, Set
from enum import Enum, auto
from typing import NamedTuple

from lb.haproxy.api.runtime_commands import Version
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import Section
from lb.policy.view import ServerName, Servers

MAX_LISTED_REQUESTS = 10_000
"""With more requests in flight, the streams are not listed. The list takes about 300 bytes per request."""
MAX_INSPECTED_APPLETS = 1000
LISTED_PER_SECOND = 100
"""The average number of streams that a blocked deletion lists. HAProxy serves no request while it lists."""
MAX_UNVERIFIED_TIME = 600
"""Seconds in maintenance after which only a listed request keeps a server from being deleted."""
MAX_LISTED_CONNECTIONS = 20_000
"""With more clients, connections are listed only after `MAX_UNVERIFIED_TIME`. Each takes about 500 bytes."""
MAX_KEPT = 250
"""With more kept servers, HAProxy is reloaded."""
RECHECK_INTERVAL = 10
"""The fewest seconds between two attempts to delete a kept server."""

CLOSES_PRIVATE_CONNECTIONS: Version = (3, 0)
"""From this version on, ``del server`` closes the idle connections that belong to a single client."""
_SCRAPES_HOLD_SERVERS: Version = (3, 0)
_STREAMS_HOLD_SERVERS: Version = (3, 5)

DEADLINE_VARIABLE = "lb_deleting_until"
_SET_DEADLINE = f"experimental-mode on;set var proc.{DEADLINE_VARIABLE}"
LIST_STREAMS = f"{_SET_DEADLINE} date(10);show sess"
"""Until that deadline, the built-in template keeps new scrapes away from servers in maintenance."""
END_DELETION = f"{_SET_DEADLINE} int(1)"
UNCHECKED_DELETION = "0"
"""What gossip-lb 0.12 leaves in `DEADLINE_VARIABLE`. It deleted servers whatever `Reference` they had."""
LIST_ERRORS = "show errors"
LIST_CONNECTIONS = "show fd"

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
_CONNECTING = re.compile(rf"{_SERVER.pattern}.* scb=\[[0-{_ESTABLISHED - 1}],")
_ERROR_RECORD = re.compile(r"(?m)^\[\S+\] \w+ (\S+) .*\n  \w+ (\S+) \S+ server (\S+) ")
"""Captures a frontend and a backend, in either order, and a server."""
_CONNECTION = re.compile(r" cflg=(0x\w+) .*? sv=([^/ ]+)/(\S+)")
_IDLE_AND_PRIVATE = 0x40000000  # CO_FL_SESS_IDLE


class Reference(Enum):
    """Why a removed server is kept."""

    ERROR_RECORD = auto()  # it has sent its backend's last invalid response, which ``show errors`` prints
    PRIVATE_CONNECTION = auto()  # an idle connection belongs to one client, as with NTLM
    CONFIGURATION = auto()  # an option lets a new request or scrape reach a server in maintenance
    UNKNOWN = auto()  # the worker may point to deleted servers already, so its lists are not safe to read

    @property
    def allows_move(self) -> bool:
        """Whether the server can get a new address. A private connection would still lead to the old one."""
        return self in (Reference.ERROR_RECORD, Reference.CONFIGURATION)


class Closed(NamedTuple):
    """Since when a removed server is idle and in maintenance, and when its deletion is tried again."""

    since: float
    retry_at: float
    reference: Reference | None = None  # as of the last attempt


def can_list_streams(servers: Servers) -> bool:
    """Return whether the list of streams is short enough to be read."""
    return sum(server.requests for server in servers.values()) <= MAX_LISTED_REQUESTS


def connecting(streams: str) -> set[ServerName]:
    """Return the servers for which one of the `streams` has no connection yet."""
    return {ServerName(*name) for name in _CONNECTING.findall(streams)}


def listing_delay(listed: str) -> int:
    """Return the seconds to wait before HAProxy is asked for a list as long as `listed` again."""
    return listed.count("\n") // LISTED_PER_SECOND


def detail_commands(streams: str) -> list[str]:
    """Return the commands that name the applets in `streams`, which is the response to `LIST_STREAMS`."""
    return [f"show sess {stream}" for stream in _APPLET_STREAM.findall(streams)]


def lasting_references(
    servers: Collection[ServerName],
    errors: str,
    connections: str,
    config: ParsedConfig | None,
    version: Version,
) -> dict[ServerName, Reference]:
    """Return the `servers` to keep, given the responses to `LIST_ERRORS` and `LIST_CONNECTIONS`."""
    exposed = _exposed_backends(config, version) if config else ()
    found = {name: Reference.CONFIGURATION for name in servers if name.backend in exposed}
    for *proxies, server in _ERROR_RECORD.findall(errors):
        found |= {ServerName(proxy, server): Reference.ERROR_RECORD for proxy in proxies}
    for flags, backend, server in _CONNECTION.findall(connections):
        if int(flags, 16) & _IDLE_AND_PRIVATE:
            found[ServerName(backend, server)] = Reference.PRIVATE_CONNECTION
    return {name: reference for name, reference in found.items() if name in servers}


def _exposed_backends(config: ParsedConfig, version: Version) -> Collection[str]:
    """Return the backends whose servers can get a new reference although they are in maintenance."""
    if version >= _STREAMS_HOLD_SERVERS:
        return ()
    if version < _SCRAPES_HOLD_SERVERS and any(map(_has_unguarded_exporter, config.sections)):
        return config.proxies
    return {name for name, proxy in config.proxies.items() if proxy.pins_requests}


def _has_unguarded_exporter(section: Section) -> bool:
    has_exporter = any("prometheus-exporter" in line.words for line in section.lines)
    return has_exporter and not any(DEADLINE_VARIABLE in line.directive for line in section.lines)


def reload_reason(kept: Set[ServerName], config: ParsedConfig) -> str | None:
    """Return why a worker with `config` must be reloaded to lose its `kept` servers, or None."""
    if len(kept) > MAX_KEPT:
        return f"it has more than {MAX_KEPT} removed servers that are not safe to delete"
    for backend in {name.backend for name in kept} & config.proxies.keys():
        if config.proxies[backend].has_option("persist"):
            return f"'option persist' would keep sending clients to a removed server of backend {backend}"
    return None


def next_attempt(closed: Closed, listed: str, reference: Reference | None, now: float) -> Closed:
    """Return `closed` after an attempt. The first retry is not delayed, because most references end soon."""
    delay = 0 if now == closed.since else listing_delay(listed)
    if reference is not None:
        delay = max(delay, RECHECK_INTERVAL)
    return Closed(closed.since, now + delay, reference)


def can_list_connections(clients: int, closed: Mapping[ServerName, Closed], now: float) -> bool:
    """Return whether the list of connections is short, or one of the `closed` servers has waited long."""
    has_waited = any(now >= each.since + MAX_UNVERIFIED_TIME for each in closed.values())
    return clients <= MAX_LISTED_CONNECTIONS or has_waited


def deletable(
    closed: Mapping[ServerName, Closed], streams: str, details: str | None, now: float
) -> list[ServerName]:
    """Return the `closed` servers that nothing refers to.

    `details` are the responses to `detail_commands`, or None if a list was too long to inspect.
    """
    in_use = {ServerName(*name) for name in _SERVER.findall(streams)}
    unused = [name for name, each in closed.items() if name not in in_use and each.reference is None]
    if details is None or _SCRAPE.search(details):
        return [name for name in unused if now >= closed[name].since + MAX_UNVERIFIED_TIME]
    return unused
