"""Decides whether the application under ``gossip run`` or ``init`` serves its advertised port.

The port's listener usually belongs to the application. In a shared network namespace, the listener may belong
to another container:

- A proxy has the port, and passes requests to the application, as nginx does for PHP-FPM. The agent joins.
- A web server has the port, and the application is only its worker. The agent must not join.

An application counts as proxied if it listens on another port or on a Unix socket. A worker may listen too,
for example for its metrics. So the application does not count as proxied if another agent has this agent's
gossip port, because that agent advertises the service.
"""

import math
import os
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from gossip.deploy_host.service_socket import connect, listeners
from gossip.drain.targets import Endpoint
from gossip.run.process_table import may_own_socket
from gossip.system.tcp_listeners import all_listeners
from gossip.text.host_port import host_port
from gossip.text.phrases import listed

OTHER_AGENT_TIME = 3.0
"""Seconds in which the agent of a port's owner starts. That agent polls its port at least once a second."""
ACCEPT_TIMEOUT = 10.0
"""Seconds for which one connection waits to be accepted."""
MAX_SHOWN_LISTENERS = 4
DOCKER_DNS = "127.0.0.11"
"""Docker's resolver listens on this address in every container."""
_UNIX_LISTENER_FLAGS = "00010000"


class _Listener(NamedTuple):
    address: Endpoint | str
    """Where to connect: a host and a port, or the name of a Unix socket."""
    inode: str


class ApplicationPorts:
    """The endpoints that a member advertises. The host "" stands for any address other than loopback."""

    def __init__(self, endpoints: Sequence[Endpoint], gossip: Endpoint, *, needs_accept: bool) -> None:
        """`gossip` is the agent's bind address. With `needs_accept`, an open port is not enough."""
        self.numbers = [port for _, port in endpoints]
        self._endpoints = endpoints
        self._gossip = gossip
        self._needs_accept = needs_accept
        self._proxied_since = math.inf
        self._has_seen_other_agent = False

    def poll(self) -> bool:
        """Return whether the application serves one of the endpoints. Call this method repeatedly.

        Listeners come first, because a connection without a request shows in the application's log.
        """
        found = []
        for endpoint in self._endpoints:
            at_endpoint = _listeners_at(endpoint)
            found += at_endpoint
            if not at_endpoint and self._is_forwarded(endpoint):
                return True
        if not found:
            self._proxied_since = math.inf
            return False
        if _may_own(found):
            return self._accepts_at_any(found)
        others = list(self._other_listeners())
        return self._poll_proxy(others) and self._accepts_at_any(others)

    def loopback_only(self) -> list[int]:
        """Return the ports that are open only on loopback."""
        return [port for port in self.numbers if _is_loopback_only(port)]

    def listens_elsewhere(self) -> bool:
        """Return whether the application has a listener, while no process listens on an endpoint."""
        return not any(map(_listeners_at, self._endpoints)) and bool(_own_addresses())

    def mismatch(self) -> str:
        """Return where the application listens, and where it should listen."""
        own = listed(_own_addresses(), MAX_SHOWN_LISTENERS) or "no port"
        expected = dict.fromkeys(host_port(host or "0.0.0.0", port) for host, port in self._endpoints)  # noqa: S104
        return f"the application listens on {own}, expected {' or '.join(expected)}"

    def _is_forwarded(self, endpoint: Endpoint) -> bool:
        """Return whether an endpoint without a local listener is open, as a published port is."""
        connection = connect(endpoint, is_own=True) if endpoint[0] else None
        if connection is None:
            return False
        connection.close()
        return not self._needs_accept or self._accepts_at_any(list(_tcp_listeners()))

    def _poll_proxy(self, others: Sequence[_Listener]) -> bool:
        """Track how long the application has seemed to be behind a proxy; return whether that is enough."""
        if _listeners_at(self._gossip):
            self._has_seen_other_agent = True
        if self._has_seen_other_agent or not _may_own(others):
            self._proxied_since = math.inf
            return False
        now = time.monotonic()
        self._proxied_since = min(self._proxied_since, now)
        return now - self._proxied_since >= OTHER_AGENT_TIME

    def _other_listeners(self) -> Iterator[_Listener]:
        for listener in _tcp_listeners():
            if listener.address[1] not in self.numbers:
                yield listener
        yield from _unix_listeners()

    def _accepts_at_any(self, found: Sequence[_Listener]) -> bool:
        if not self._needs_accept:
            return True
        return any(_accepts(listener.address) for listener in found if _may_own([listener]))


def _may_own(found: Sequence[_Listener]) -> bool:
    return bool(found) and may_own_socket(os.getppid(), [listener.inode for listener in found])


def _own_addresses() -> list[str]:
    """Return the addresses of the application's TCP listeners, or else those of its Unix sockets."""
    tcp = [
        host_port(str(address), port)
        for address, port, inode in all_listeners()
        if str(address) != DOCKER_DNS and may_own_socket(os.getppid(), [inode])
    ]
    paths = (str(each.address).replace("\0", "@") for each in _unix_listeners() if _may_own([each]))
    return sorted(set(tcp or paths))


def _listeners_at(endpoint: Endpoint) -> list[_Listener]:
    host, port = endpoint
    found = []
    for address, inode in listeners(port):
        is_reachable = str(address) == host if host else not address.is_loopback
        if is_reachable or address.is_unspecified:
            found.append(_Listener((str(address), port), inode))
    return found


def _is_loopback_only(port: int) -> bool:
    addresses = [address for address, _ in listeners(port)]
    return bool(addresses) and all(address.is_loopback for address in addresses)


def _tcp_listeners() -> Iterator[_Listener]:
    for address, port, inode in all_listeners():
        yield _Listener((str(address), port), inode)


def _unix_listeners() -> Iterator[_Listener]:
    with suppress(OSError):
        for line in os.fsdecode(Path("/proc/net/unix").read_bytes()).splitlines():
            match line.split(maxsplit=7):
                case [_, _, _, flags, _, _, inode, name] if flags == _UNIX_LISTENER_FLAGS:
                    is_abstract = name.startswith("@")
                    yield _Listener(f"\0{name[1:]}" if is_abstract else name, inode)


def _accepts(address: Endpoint | str) -> bool:
    """Return whether the listener's process accepts a connection.

    The kernel completes a connection even if the process never accepts it. Only a process that has accepted
    the connection can notice its end, and respond or close it. Linux takes a connection to the unspecified
    address to loopback.
    """
    if isinstance(address, str):
        family = socket.AF_UNIX
    else:
        family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    try:
        with socket.socket(family) as connection:
            connection.settimeout(ACCEPT_TIMEOUT)
            connection.connect(address)
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
    except OSError:
        return False
    return True
