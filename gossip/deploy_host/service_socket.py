"""Connects to a service from its own host. The agent imports this module, so it loads no HTTP parser."""

import socket
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address

from gossip.drain.targets import Endpoint
from gossip.system.http_check import CONNECT_TIMEOUT
from gossip.system.tcp_listeners import all_listeners


def connect(endpoint: Endpoint, *, is_own: bool) -> socket.socket | None:
    """Return a connection to `endpoint`, or None. `is_own` says that this host advertises its address."""
    for address in _addresses(endpoint, is_own=is_own):
        with suppress(OSError):
            return socket.create_connection(address, CONNECT_TIMEOUT)
    return None


def _addresses(endpoint: Endpoint, *, is_own: bool) -> Iterator[Endpoint]:
    """Yield `endpoint`, and then the local listeners on its port if this host is behind NAT.

    Such a host often cannot reach the address that it advertises.
    """
    yield endpoint
    if is_own and not is_local(endpoint[0]):
        for address, _ in listeners(endpoint[1]):
            if address.is_unspecified:
                yield "127.0.0.1" if address.version == 4 else "::1", endpoint[1]
            elif not address.is_loopback:
                yield str(address), endpoint[1]


def is_local(host: str) -> bool:
    """Return whether this network namespace has the address `host`."""
    with suppress(OSError), socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as unused:
        unused.bind((host, 0))
        return True
    return False


def listeners(port: int) -> list[tuple[IPv4Address | IPv6Address, str]]:
    """Return the address and the inode of each socket that listens on `port`."""
    return [(address, inode) for address, at_port, inode in all_listeners() if at_port == port]
