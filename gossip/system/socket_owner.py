"""Asks the kernel for the owner of one TCP socket (sock_diag(7)), however many sockets the host has."""

import socket
import struct

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_ALL_STATES = 0xFFFFFFFF
_TCP_LISTEN = 10
_NO_COOKIE = b"\xff" * 8
_HEADER = struct.Struct("IHH8x")  # length, type, flags
_REQUEST = struct.Struct("BB2xI")  # family, protocol, states
_SOCKET_ID = struct.Struct("!HH16s16s4x8s")  # both ports, both addresses, cookie
_RESPONSE = struct.Struct("xB62xII")  # state, uid, inode
_MAX_RESPONSE_BYTES = 8192


def tcp_socket_owner(local: tuple[str, int], remote: tuple[str, int]) -> int | None:
    """Return the user ID of the open socket that connects `local` to `remote`.

    The result is None if the kernel finds no such socket, and also if it cannot look sockets up.
    """
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    source, destination = (socket.inet_pton(family, host.partition("%")[0]) for host, _ in (local, remote))
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_STATES)
    request += _SOCKET_ID.pack(local[1], remote[1], source, destination, _NO_COOKIE)
    header = _HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
    try:
        with socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_SOCK_DIAG
        ) as sock:
            sock.send(header + request)  # the kernel responds within this call
            response = sock.recv(_MAX_RESPONSE_BYTES)
    except OSError:
        return None
    _, kind, _ = _HEADER.unpack_from(response)
    if kind != _SOCK_DIAG_BY_FAMILY:
        return None
    state, uid, inode = _RESPONSE.unpack_from(response, _HEADER.size)
    # Without such a connection, the kernel describes a listener. It lists a closed socket as root's.
    is_open_connection = state != _TCP_LISTEN and inode != 0
    return int(uid) if is_open_connection else None
