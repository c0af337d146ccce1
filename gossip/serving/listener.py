"""Listening sockets for IPC and HTTP: a TCP port, or a Unix socket that only the agent's user can open."""

import errno
import os
import socket
import stat
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import trio

from gossip.errors import StartError, os_reason, path_error
from gossip.serving.close_on_fork import close_on_fork
from gossip.serving.connection_limits import ConnectionLimits, ConnectionSlot, source_of
from gossip.serving.endpoint import Endpoint
from gossip.serving.log.exceptions import BugReporter
from gossip.serving.resolve import resolve
from gossip.system.private_networks import is_private
from gossip.wire.address import Address

BACKLOG = 64
SOCKET_MODE = 0o600
PROBE_TIMEOUT = 1.0
"""Seconds to wait when connecting to an existing Unix socket. After that, it counts as in use but busy."""
ACCEPT_RETRY_DELAY = 0.1
"""Seconds to wait before accepting again when the process has run out of file descriptors."""


class RpcListener:
    """A listening socket. Close it when the agent stops, so that the file of a Unix socket is removed."""

    def __init__(self, listener: socket.socket, path: Path | None = None) -> None:
        listener.listen(BACKLOG)
        self._listener = trio.socket.from_stdlib_socket(listener)
        close_on_fork(self._listener)
        self._path = path
        self._inode = path.stat().st_ino if path else 0
        name = listener.getsockname()
        self.tcp_address = None if path else Address(name[0], name[1])
        self.address = str(path or self.tcp_address)

    async def accept(self) -> trio.SocketStream:
        """Wait for the next client. Raises `OSError` if the process has no free descriptor."""
        connection, _ = await self._listener.accept()
        close_on_fork(connection)  # a subscriber must notice when the agent stops
        if self._path is None:
            # Without keepalive, a client that vanished would hold its connection slot forever.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        return trio.SocketStream(connection)

    def close(self) -> None:
        """Stop listening."""
        self._listener.close()
        if self._path is not None:
            with suppress(OSError):
                if self._path.stat().st_ino == self._inode:  # a newer agent may have replaced the socket
                    self._path.unlink()


async def serve_clients(
    listener: RpcListener,
    limits: ConnectionLimits,
    serve: Callable[[trio.SocketStream, ConnectionSlot], Awaitable[None]],
    log_error: Callable[[str], None],
) -> NoReturn:
    """Accept clients until cancelled, and then close the listener.

    Each client gets its own task and connection slot. An exception in `serve` closes only that connection.
    """
    bugs = BugReporter()

    async def serve_one(stream: trio.SocketStream, slot: ConnectionSlot) -> None:
        try:
            with limits.occupied(slot):
                await serve(stream, slot)
        except* Exception as group:
            bugs.report(f"client of {listener.address}", group, "the connection is closed")
        finally:
            stream.socket.close()

    try:
        async with trio.open_nursery() as nursery:
            while True:
                try:
                    stream = await listener.accept()
                except OSError as error:
                    log_error(f"cannot accept a client: {os_reason(error)}")
                    await trio.sleep(ACCEPT_RETRY_DELAY)
                    continue
                evicted = limits.evicted
                slot = limits.take(_source(stream), trio.current_time())
                if slot is None or limits.evicted > evicted:
                    log_error(f"more than {limits.most} clients")
                if slot is None:
                    stream.socket.close()
                    continue
                nursery.start_soon(serve_one, stream, slot)
    finally:
        listener.close()


def is_public_client(stream: trio.SocketStream) -> bool:
    """Return whether the client may be on the internet. A client on this host may use any local address."""
    if stream.socket.family == socket.AF_UNIX:
        return False
    try:
        client, server = stream.socket.getpeername()[0], stream.socket.getsockname()[0]
    except OSError:  # the client has disconnected, but its requests can still be read
        return True
    return client != server and not is_private(client)


def _source(stream: trio.SocketStream) -> str:
    """Return the client's host. Unix socket clients and disconnected clients all share the source ""."""
    try:
        name = stream.socket.getpeername()
    except OSError:
        return ""
    return source_of(name[0]) if isinstance(name, tuple) else ""


async def open_rpc_listener(where: Endpoint | Path) -> RpcListener:
    """Listen on a TCP address or a Unix socket.

    Raises:
        ConfigError: the path cannot be used.
        StartError: the address is already in use, or cannot be used.
    """
    if isinstance(where, Path):
        return await open_unix_listener(where)
    return await open_tcp_listener(where)


async def open_tcp_listener(where: Endpoint, purpose: str = "rpc", flag: str = "--rpc-addr") -> RpcListener:
    """Listen on the TCP address `where`. `purpose` and `flag` appear in error messages.

    Raises:
        StartError: the address is already in use, or cannot be used.
    """
    try:
        address = (await resolve(where.host, where.port))[0]
        family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
        sock = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise StartError(f"cannot listen for {purpose} at {where}: {os_reason(error)}") from None
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address.host, address.port))
        return RpcListener(sock)
    except OSError as error:
        sock.close()
        remedy = f" (another agent? try {flag})" if error.errno == errno.EADDRINUSE else ""
        raise StartError(f"cannot bind {purpose} tcp {where}: {os_reason(error)}{remedy}") from None


async def open_unix_listener(path: Path, purpose: str = "rpc", flag: str = "--rpc-addr") -> RpcListener:
    """Listen on a Unix socket that only this user can open. `purpose` and `flag` appear in error messages.

    Raises:
        ConfigError: the path cannot be used.
        StartError: the socket is already in use.
    """
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        await _remove_stale(path)
        # Create the socket with the right mode. With chmod after bind, other users could connect in between.
        previous_umask = os.umask(0o777 & ~SOCKET_MODE)
        try:
            sock.bind(str(path))
        finally:
            os.umask(previous_umask)
        return RpcListener(sock, path)
    except OSError as error:
        sock.close()
        remedy = f" (another agent? try {flag})" if error.errno == errno.EADDRINUSE else ""
        raise path_error(f"cannot bind {purpose} socket {path}: {os_reason(error)}{remedy}", error) from None


async def _remove_stale(path: Path) -> None:
    """Remove a socket that a killed agent left behind. A socket that is in use is never removed.

    Raises:
        OSError: the path is in use, or is not a socket.
    """
    if not _is_socket(path):
        return
    probe = trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with trio.move_on_after(PROBE_TIMEOUT):
            await probe.connect(str(path))
    except ConnectionRefusedError:
        _remove(path)
        return
    finally:
        probe.close()
    raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def _is_socket(path: Path) -> bool:
    """Return whether a socket exists at `path`. Raise `OSError` if another kind of file exists there."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return False
    if not stat.S_ISSOCK(mode):
        raise OSError("a file that is not a socket is in the way")
    return True


def _remove(path: Path) -> None:
    path.unlink(missing_ok=True)
