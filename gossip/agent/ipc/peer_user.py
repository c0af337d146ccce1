"""Finds the local user at the other end of an IPC connection.

A Unix socket reports its peer. For TCP, the client's socket is looked up in the kernel's table of this
network namespace (proc_net(5)), so that Serf's own client needs to send nothing extra.
"""

import socket
import struct
import sys
from contextlib import suppress
from pathlib import Path

import trio

_CREDENTIALS = struct.Struct("iII")  # pid, uid, gid
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_LOCAL, _REMOTE, _UID, _INODE = 1, 2, 7, 9
"""Columns of /proc/net/tcp."""


async def peer_uid(connection: trio.socket.SocketType) -> int | None:
    """Return the user ID of the client; None if the client is on another host or has closed its socket."""
    try:
        if connection.family == socket.AF_UNIX:
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            return int(_CREDENTIALS.unpack(credentials)[1])
        client, server = connection.getpeername()[:2], connection.getsockname()[:2]
    except OSError:
        return None
    # Use a thread, because the socket table of a busy load balancer is long.
    return await trio.to_thread.run_sync(_tcp_owner, client, server, abandon_on_cancel=True)


def _tcp_owner(client: tuple[str, int], server: tuple[str, int]) -> int | None:
    # An IPv6 socket can be one end of an IPv4 connection, so both tables may have the client.
    for table, address_bytes in (("tcp", 4), ("tcp6", 16)):
        wanted = (_table_entry(client, address_bytes), _table_entry(server, address_bytes))
        with suppress(OSError), Path("/proc/net", table).open(encoding="ascii") as rows:
            for row in map(str.split, rows):
                # A closed socket has no inode, and the kernel lists it as root's.
                if (row[_LOCAL], row[_REMOTE]) == wanted and row[_INODE] != "0":
                    return int(row[_UID])
    return None


def _table_entry(endpoint: tuple[str, int], address_bytes: int) -> str:
    """Return `endpoint` as the kernel prints it. An IPv6 address matches no row of the IPv4 table."""
    host, port = endpoint
    if ":" in host:
        address = socket.inet_pton(socket.AF_INET6, host.partition("%")[0])
    else:
        address = _IPV4_MAPPED + socket.inet_aton(host)
    if address_bytes < len(address):
        address = address.removeprefix(_IPV4_MAPPED)
    words = (int.from_bytes(address[at : at + 4], sys.byteorder) for at in range(0, len(address), 4))
    return "".join(f"{word:08X}" for word in words) + f":{port:04X}"
