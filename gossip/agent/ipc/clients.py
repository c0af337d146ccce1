"""Finds out who an RPC client without a token is, and what it may do.

A Unix socket reports its peer. For TCP, the client's socket is looked up in this network namespace
(sock_diag(7), or else proc_net(5)), so that Serf's own client needs to send nothing extra.
"""

import grp
import os
import pwd
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import trio

from gossip.agent.access import Access
from gossip.agent.node.interfaces import interface_addresses
from gossip.system.socket_owner import tcp_socket_owner

PACKAGE_GROUP = "gossip"
"""The group that the packages create. The unit's own group is dynamic, so no user can be added to it."""
NO_GROUP = 65534
"""The ID of ``nogroup``, which unrelated system users share."""
DENIALS = {
    Access.CHANGE: (
        "permission denied: this command needs root, the agent's user or its group: use sudo, "
        f"add the user to the group {PACKAGE_GROUP}, "
        "or give the agent and its clients a token in GOSSIP_RPC_AUTH"
    ),
    Access.KEYS: (
        "permission denied: key operations need root or the agent's user on the agent's host (try sudo), "
        "or an agent with an RPC token"
    ),
}
"""The error for a client that lacks a level."""

_CREDENTIALS = struct.Struct("iII")  # pid, uid, gid
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_LOCAL, _REMOTE, _UID, _INODE = 1, 2, 7, 9
"""Columns of /proc/net/tcp."""


async def client_access(connection: trio.socket.SocketType) -> Access:
    """Return what the client may do without a token. The client must not have a public address."""
    uid = await peer_uid(connection)
    if uid is None:
        # The operator has opened the port to the network, as Serf's container images expect.
        return Access.CHANGE if _is_on_another_host(connection) else Access.READ
    if uid in (0, os.geteuid()):
        return Access.KEYS
    # Use a thread, because the user database may be on the network.
    is_trusted = await trio.to_thread.run_sync(_is_in_agents_group, uid, abandon_on_cancel=True)
    return Access.CHANGE if is_trusted else Access.READ


def _is_on_another_host(connection: trio.socket.SocketType) -> bool:
    """Return whether the client's address is not this host's. A local user may have closed its socket."""
    try:
        client, server = (name[0] for name in (connection.getpeername(), connection.getsockname()))
    except OSError:
        return False
    if client == server:
        return False
    client = client.removeprefix("::ffff:").partition("%")[0]
    own_hosts = {host for _interface, host in interface_addresses()}
    return not ip_address(client).is_loopback and client not in own_hosts


def _is_in_agents_group(uid: int) -> bool:
    trusted = {os.getegid()} - {NO_GROUP}
    with suppress(KeyError):
        trusted.add(grp.getgrnam(PACKAGE_GROUP).gr_gid)
    return any(gid in trusted for gid in _groups_of(uid))


def _groups_of(uid: int) -> Iterator[int]:
    """Yield the groups that the user database gives the user, and then those of the user's processes.

    Docker's ``--group-add`` and systemd's ``SupplementaryGroups`` do not show in the database.
    """
    with suppress(KeyError):
        user = pwd.getpwuid(uid)
        yield from os.getgrouplist(user.pw_name, user.pw_gid)
    for path in Path("/proc").glob("[0-9]*/status"):
        with suppress(OSError):  # the process has ended
            status = dict(line.partition(b":")[::2] for line in path.read_bytes().split(b"\n"))
            # A daemon of root may take a user's effective ID for a moment, and keeps root's groups meanwhile.
            if set(map(int, status[b"Uid"].split())) == {uid}:
                real_gid = status[b"Gid"].split()[0]
                yield from map(int, (real_gid, *status[b"Groups"].split()))


async def peer_uid(connection: trio.socket.SocketType) -> int | None:
    """Return the user ID of the client; None if the client is on another host or has closed its socket."""
    try:
        if connection.family == socket.AF_UNIX:
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            return int(_CREDENTIALS.unpack(credentials)[1])
        client, server = connection.getpeername()[:2], connection.getsockname()[:2]
    except OSError:
        return None
    if (uid := tcp_socket_owner(client, server)) is not None:
        return uid
    # A sandbox may forbid that lookup. Use a thread, because the socket table of a busy host is long.
    return await trio.to_thread.run_sync(_tcp_owner, client, server, abandon_on_cancel=True)


def _tcp_owner(client: tuple[str, int], server: tuple[str, int]) -> int | None:
    # An IPv6 socket can be one end of an IPv4 connection, so both tables may have the client.
    for table, address_bytes in (("tcp", 4), ("tcp6", 16)):
        wanted = (_table_entry(client, address_bytes), _table_entry(server, address_bytes))
        with suppress(OSError), Path("/proc/self/net", table).open(encoding="ascii") as rows:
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
