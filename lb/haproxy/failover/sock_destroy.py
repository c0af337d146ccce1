"""Closes this machine's connections to a server, as the kernel does when it gives up (sock_diag(7)).

HAProxy takes it for an error of the server, so every version sends requests without an answer to another one.
It takes the right to administer the network (CAP_NET_ADMIN), and a kernel with CONFIG_INET_DIAG_DESTROY.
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
_QUESTION = struct.Struct(
    "=BBBBI"
)  # family, protocol, extensions, padding, states; a socket's identity follows
_IDENTITY = struct.Struct("!HH16s16s12s")  # ports, addresses, interface and cookie
_IDENTITY_AT = _HEADER.size + 4  # in an answer: after family, state, timer and retransmissions
_TIMEOUT = 1.0
_MAX_BYTES = 65536


class ForbiddenError(GossipError):
    """The kernel does not let us close connections."""


class TcpConnection(Struct, frozen=True):
    """One TCP connection, by the kernel's identity for it, which is never used again."""

    family: int
    identity: bytes


def find_connections(places: Iterable[tuple[str, int]]) -> list[TcpConnection]:
    """Return the TCP connections from here to each host and port.

    Raises:
        ForbiddenError: the kernel does not tell.
    """
    found: list[TcpConnection] = []
    with _kernel("cannot find connections") as kernel:
        for host, port in places:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            address = socket.inet_pton(family, host)
            found += [
                TcpConnection(family, identity)
                for identity in _find(kernel, family, port)
                if _IDENTITY.unpack(identity)[3].startswith(address)
            ]
    return found


def close_connections(connections: Iterable[TcpConnection]) -> None:
    """Close them; some may be gone already.

    Raises:
        ForbiddenError: the kernel refuses.
    """
    with _kernel("cannot close connections") as kernel:
        for connection in connections:
            _ask(kernel, _DESTROY, _ACK, connection.family, connection.identity)
            _check(kernel.recv(_MAX_BYTES))


def may_close() -> bool:
    """Return whether this process has the right to close connections."""
    try:
        status = STATUS.read_text("ascii", "replace")
    except OSError:
        return True
    held = re.search(r"^CapEff:\s*([0-9a-f]+)$", status, re.MULTILINE)
    return held is None or bool(int(held[1], 16) >> _NET_ADMIN & 1)


@contextmanager
def _kernel(what: str) -> Iterator[socket.socket]:
    try:
        with closing(socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _SOCK_DIAG)) as kernel:
            kernel.settimeout(_TIMEOUT)
            yield kernel
    except OSError as error:
        raise ForbiddenError(f"{what}: {error.strerror or error}") from error


def _find(kernel: socket.socket, family: int, port: int) -> Iterator[bytes]:
    """Yield the identities of the connections to `port` of any host."""
    _ask(kernel, _FIND, _DUMP, family, _IDENTITY.pack(0, port, b"", b"", b""))
    while True:
        answer = kernel.recv(_MAX_BYTES)
        while len(answer) >= _HEADER.size:
            length, kind, *_ = _HEADER.unpack_from(answer)
            if kind == _DONE:
                return
            if kind == _ERROR:
                _check(answer)
                return
            yield answer[_IDENTITY_AT : _IDENTITY_AT + _IDENTITY.size]
            answer = answer[(length + 3) & ~3 :]


def _ask(kernel: socket.socket, kind: int, flags: int, family: int, identity: bytes) -> None:
    question = _QUESTION.pack(family, socket.IPPROTO_TCP, 0, 0, _IN_USE) + identity
    kernel.send(_HEADER.pack(_HEADER.size + len(question), kind, _REQUEST | flags, 0, 0) + question)


def _check(answer: bytes) -> None:
    """Raise the error in an answer, if it is one."""
    code = -struct.unpack_from("=i", answer, _HEADER.size)[0]
    if code not in (0, ENOENT):
        raise OSError(code, os.strerror(code))
