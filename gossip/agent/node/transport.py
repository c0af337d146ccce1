"""The gossip sockets: one UDP socket and one TCP listener on the same port.

This is the only module that opens sockets for gossip traffic.

Datagrams are read in batches. After one wait for readability, the socket is read without blocking until it is
empty, the batch is full or the batch's time limit is reached. Batching costs a third as much as making one
Trio call per datagram, and the limits prevent a flood from starving other tasks.

A datagram that cannot be sent immediately is dropped and counted. That is safe because gossip is
retransmitted.
"""

import errno
import logging
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import suppress

import trio
from msgspec import Struct

from gossip.errors import StartError, os_reason
from gossip.serving.close_on_fork import close_on_fork
from gossip.serving.endpoint import EVERYWHERE
from gossip.serving.log.rate_limit import LogRateLimiter
from gossip.wire.address import Address
from gossip.wire.packet import MAX_DATAGRAM_BYTES

RECEIVE_BATCH = 64
"""Maximum number of datagrams handled before yielding to other tasks."""
RECEIVE_SECONDS = 0.005
"""Time limit for one batch, so that expensive datagrams do not delay probes."""
RECEIVE_BUFFER_BYTES = 2 * 1024 * 1024
"""The UDP receive buffer size to request, as in memberlist. The kernel may grant less."""
BACKLOG = 256
PORT_ATTEMPTS = 16
"""How many times to try binding to port 0. The TCP port that the kernel picks may be in use for UDP."""
ACCEPT_PAUSE = 0.1
"""Seconds to wait before retrying `accept` when the process is out of file descriptors or memory."""
SWARM_PORT = 7946
"""The port on which the Docker daemon of every Swarm node listens. It is also the default gossip port."""
_OUT_OF_RESOURCES = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))
_V4_MAPPED = "::ffff:"

Handle = Callable[[bytes, Address], Iterator[None] | None]

log = logging.getLogger("gossip.agent")


class SocketCounters(Struct):
    """Counters for the traffic on the gossip sockets."""

    packets_received: int = 0
    packets_sent: int = 0
    bytes_received: int = 0
    bytes_sent: int = 0
    packets_dropped: int = 0  # the socket buffer was full, or sending failed
    receive_errors: int = 0
    accept_errors: int = 0


class Transport:
    """The pair of gossip sockets. Create it with `open_transport`, and close it when the agent stops."""

    def __init__(self, udp: socket.socket, listener: socket.socket, host: str = "") -> None:
        """`host` is the configured address, if the sockets are bound to another spelling of it."""
        self._udp = udp
        self._listener = trio.socket.from_stdlib_socket(listener)
        close_on_fork(self._udp)
        close_on_fork(self._listener)
        self._is_ipv6 = udp.family == socket.AF_INET6
        name = udp.getsockname()
        self.bound = Address(name[0], name[1])
        self.address = Address(host or name[0], name[1])
        self.traffic = SocketCounters()
        self._complaints = LogRateLimiter()

    async def receive(self, handle: Handle) -> None:
        """Pass every datagram and its source address to `handle`, until cancelled.

        If `handle` returns an iterator, it is run to completion, and other tasks can run between its steps.
        """
        while True:
            await trio.lowlevel.wait_readable(self._udp)
            for _ in self.receive_waiting(handle) or ():
                await trio.lowlevel.checkpoint()

    def receive_waiting(self, handle: Handle, most: int = RECEIVE_BATCH) -> Iterator[None] | None:
        """Pass one batch of up to `most` pending datagrams to `handle`, without blocking.

        If `handle` returns an iterator because a datagram has many messages, the batch ends and that iterator
        is returned. The caller must exhaust it to handle the remaining messages.
        """
        udp, traffic, is_ipv6 = self._udp, self.traffic, self._is_ipv6
        end = trio.current_time() + RECEIVE_SECONDS if most > 1 else None
        for _ in range(most):
            try:
                data, source = udp.recvfrom(MAX_DATAGRAM_BYTES)
            except BlockingIOError:
                break
            except OSError:  # an ICMP error caused by a datagram that was sent earlier
                traffic.receive_errors += 1
                continue
            traffic.packets_received += 1
            traffic.bytes_received += len(data)
            host = source[0]
            if is_ipv6 and "." in host:
                host = host.removeprefix(_V4_MAPPED)
            rest = handle(data, Address(host, source[1]))
            if rest is not None:
                return rest
            if end is None or trio.current_time() > end:
                break
        return None

    def send(self, datagram: bytes, to: Address) -> bool:
        """Send `datagram` without blocking or queueing; return whether the kernel accepted it."""
        host = to.host
        if self._is_ipv6 and ":" not in host:
            host = _V4_MAPPED + host
        try:
            self._udp.sendto(datagram, (host, to.port))
        except (OSError, OverflowError):  # full buffer, no route, too long, wrong family
            self.traffic.packets_dropped += 1
            return False
        self.traffic.packets_sent += 1
        self.traffic.bytes_sent += len(datagram)
        return True

    @property
    def datagrams(self) -> int:
        """The file descriptor of the UDP socket."""
        return self._udp.fileno()

    async def accept(self) -> trio.SocketStream:
        """Wait for the next connection.

        If the process is out of file descriptors or memory, wait and retry.
        """
        while True:
            try:
                connection, _ = await self._listener.accept()
                return trio.SocketStream(connection)
            except OSError as error:
                self.traffic.accept_errors += 1
                if error.errno in _OUT_OF_RESOURCES:
                    self._log_accept_error(error)
                    await trio.sleep(ACCEPT_PAUSE)

    def _log_accept_error(self, error: OSError) -> None:
        if (held := self._complaints.admit("accept", trio.current_time())) is not None:
            log.error("cannot accept a stream", extra={"reason": os_reason(error), "withheld": held})

    def close(self) -> None:
        """Close both sockets."""
        self._udp.close()
        self._listener.close()


def open_transport(host: str, port: int, *, dual_stack: bool = False) -> Transport:
    """Bind a TCP listener and a UDP socket to the IP address `host` and `port`. Port 0 picks a free port.

    The host :: covers IPv4 and IPv6. The host 0.0.0.0 covers IPv6 only with `dual_stack`.

    Raises:
        StartError: the address is in use, does not belong to this machine, or needs privileges.
    """
    if host == EVERYWHERE and dual_stack:
        with suppress(StartError):  # the kernel may have no IPv6, and any other error recurs below
            return Transport(*_bind_with_retries("::", port), host)
    return Transport(*_bind_with_retries(host, port))


def _bind_with_retries(host: str, port: int) -> tuple[socket.socket, socket.socket]:
    if port == 0:
        for _ in range(PORT_ATTEMPTS - 1):
            with suppress(StartError):
                return _bind_pair(host, port)
    return _bind_pair(host, port)


async def connect(to: Address) -> trio.SocketStream:
    """Open a TCP connection to `to`.

    Raises:
        OSError: nothing is listening at the address, or there is no route to it.
    """
    family = socket.AF_INET6 if ":" in to.host else socket.AF_INET
    connection = trio.socket.socket(family, socket.SOCK_STREAM)
    try:
        await connection.connect((to.host, to.port))
    except OSError as error:
        connection.close()
        # Trio's text repeats the address; only the reason is needed here.
        raise OSError(error.errno, os.strerror(error.errno) if error.errno else str(error)) from None
    except BaseException:
        connection.close()
        raise
    return trio.SocketStream(connection)


def dial_error(error: Exception, to: Address) -> str:
    """Describe why `to` could not be reached. This uses Go's wording, which tools written for Serf expect."""
    if isinstance(error, trio.TooSlowError):
        return f"dial tcp {to}: i/o timeout"
    if isinstance(error, OSError):
        return f"dial tcp {to}: connect: {os_reason(error)}"
    return str(error)


def _bind_pair(host: str, port: int) -> tuple[socket.socket, socket.socket]:
    """Return a UDP socket and a TCP listener on one port."""
    first = _bind(socket.SOCK_STREAM if port == 0 else socket.SOCK_DGRAM, host, port)
    try:
        if port == 0:
            return _bind(socket.SOCK_DGRAM, host, first.getsockname()[1]), first
        return first, _bind(socket.SOCK_STREAM, host, port)
    except StartError:
        first.close()
        raise


def _bind(kind: socket.SocketKind, host: str, port: int) -> socket.socket:
    """Return a non-blocking socket bound to `host` and `port`."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    name = "tcp" if kind is socket.SOCK_STREAM else "udp"
    shown = f"{name} {Address(host, port)}"
    try:
        sock = socket.socket(family, kind)
    except OSError as error:
        raise StartError(f"cannot open {shown}: {os_reason(error)}") from None
    try:
        sock.setblocking(False)
        if family == socket.AF_INET6:
            # Binding to "::" accepts both IPv4 and IPv6, as Go's listeners do.
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, host != "::")
        if kind is socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        sock.bind((host, port))
        if kind is socket.SOCK_STREAM:
            sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        raise StartError(f"cannot bind {shown}: {os_reason(error)}{_bind_hint(error, port)}") from None
    return sock


def _bind_hint(error: OSError, port: int) -> str:
    match error.errno:
        case errno.EADDRINUSE if port == SWARM_PORT:
            return f" (by Docker Swarm or another agent? use another port, such as --bind :{port + 1})"
        case errno.EADDRINUSE:
            return " (another agent? try --bind)"
        case errno.EADDRNOTAVAIL:
            return " (not an address of this machine; try --bind)"
        case errno.EACCES:
            return " (a port below 1024 needs privileges; try --bind)"
        case _:
            return ""
