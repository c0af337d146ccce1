"""Closes local TCP connections to a server through the kernel's sock_diag(7) interface, like ``ss -K``.

To HAProxy, this looks like a connection that the kernel has given up on. Every HAProxy version treats that as
a server error and retries the unanswered requests on another server. Closing connections requires
CAP_NET_ADMIN and a kernel built with CONFIG_INET_DIAG_DESTROY.
"""

import os
import re
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from errno import ENOENT
from pathlib import Path

from msgspec import Struct

from gossip.errors import GossipError

STATUS = Path("/proc/self/status")
_NET_ADMIN = 12  # CAP_NET_ADMIN
_SOCK_DIAG = 4  # NETLINK_SOCK_DIAG
_FIND, _DESTROY = 20, 21  # SOCK_DIAG_BY_FAMILY, SOCK_DESTROY
_REQUEST, _ACK, _DUMP = 0x01, 0x04, 0x300
_ERROR, _DONE = 2, 3  # NLMSG_ERROR, NLMSG_DONE
_IN_USE = 1 << 1 | 1 << 2 | 1 << 8  # TCP_ESTABLISHED, TCP_SYN_SENT, TCP_CLOSE_WAIT
_HEADER = struct.Struct("=IHHII")
_DIAG_REQUEST = struct.Struct(
    "=BBBBI"
)  # family, protocol, extensions, padding, states; the socket id follows
_IDENTITY = struct.Struct("!HH16s16s12s")  # ports, addresses, interface and cookie
_IDENTITY_OFFSET = _HEADER.size + 4  # in a response, after family, state, timer and retransmissions
_TIMEOUT = 1.0
_MAX_BYTES = 65536


class ForbiddenError(GossipError):
    """The kernel does not allow this process to list or close connections."""


class TcpConnection(Struct, frozen=True):
    """One TCP connection. `identity` is the kernel's socket id, which is never reused."""

    family: int
    identity: bytes


def find_connections(endpoints: Iterable[tuple[str, int]]) -> list[TcpConnection]:
    """Return the TCP connections from this network namespace to each (host, port) in `endpoints`.

    Raises:
        ForbiddenError: the kernel rejected the query.
    """
    found: list[TcpConnection] = []
    with _netlink_socket("cannot find connections") as netlink:
        for host, port in endpoints:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            address = socket.inet_pton(family, host)
            found += [
                TcpConnection(family, identity)
                for identity in _find(netlink, family, port)
                if _IDENTITY.unpack(identity)[3].startswith(address)
            ]
    return found


def close_connections(connections: Iterable[TcpConnection]) -> None:
    """Close `connections`. Connections that are already closed are ignored.

    Raises:
        ForbiddenError: the kernel rejected the request.
    """
    with _netlink_socket("cannot close connections") as netlink:
        for connection in connections:
            _send_request(netlink, _DESTROY, _ACK, connection.family, connection.identity)
            _raise_on_error(netlink.recv(_MAX_BYTES))


def can_close_connections() -> bool:
    """Return whether this process has CAP_NET_ADMIN. Return True if its capabilities cannot be read."""
    try:
        status = STATUS.read_text("ascii", "replace")
    except OSError:
        return True
    capabilities = re.search(r"^CapEff:\s*([0-9a-f]+)$", status, re.MULTILINE)
    return capabilities is None or bool(int(capabilities[1], 16) >> _NET_ADMIN & 1)


@contextmanager
def _netlink_socket(failure: str) -> Iterator[socket.socket]:
    """Yield a sock_diag netlink socket. An OSError becomes a `ForbiddenError` that starts with `failure`."""
    try:
        with closing(socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _SOCK_DIAG)) as netlink:
            netlink.settimeout(_TIMEOUT)
            yield netlink
    except OSError as error:
        raise ForbiddenError(f"{failure}: {error.strerror or error}") from error


def _find(netlink: socket.socket, family: int, port: int) -> Iterator[bytes]:
    """Yield the socket ids of the connections to `port` on any host."""
    _send_request(netlink, _FIND, _DUMP, family, _IDENTITY.pack(0, port, b"", b"", b""))
    while True:
        response = netlink.recv(_MAX_BYTES)
        while len(response) >= _HEADER.size:
            length, kind, *_ = _HEADER.unpack_from(response)
            if kind == _DONE:
                return
            if kind == _ERROR:
                _raise_on_error(response)
                return
            yield response[_IDENTITY_OFFSET : _IDENTITY_OFFSET + _IDENTITY.size]
            response = response[(length + 3) & ~3 :]


def _send_request(netlink: socket.socket, kind: int, flags: int, family: int, identity: bytes) -> None:
    request = _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, 0, 0, _IN_USE) + identity
    netlink.send(_HEADER.pack(_HEADER.size + len(request), kind, _REQUEST | flags, 0, 0) + request)


def _raise_on_error(response: bytes) -> None:
    """Raise OSError if the netlink acknowledgement reports an error other than "no such connection"."""
    code = -struct.unpack_from("=i", response, _HEADER.size)[0]
    if code not in (0, ENOENT):
        raise OSError(code, os.strerror(code))
