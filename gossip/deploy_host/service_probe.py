"""Examines a service from its own host: whether it is ready, and which socket it listens on."""

import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv6Address

from gossip.deploy.host import Headers, ProbeResult
from gossip.deploy.steps import PROBE_INTERVAL
from gossip.drain.targets import Endpoint
from gossip.errors import os_reason
from gossip.system.http_check import CONNECT_TIMEOUT, PASSING, RESPONSE_TIMEOUT, CheckRequest, read_status
from gossip.system.tcp_listeners import all_listeners
from gossip.text.host_port import host_port

HEDGE_INTERVAL = 5.0
"""Seconds without a response after which a request is also sent over a new connection."""
BUSY_STATUSES = (409, 423, 429)
"""The 4xx status codes that reject a concurrent request, and not its Host."""
MAX_RESPONSE_TIME = 300.0
"""The longest wait of one probe, in seconds. It limits the open connections."""


class _Wait:
    """The deadline of a probe that begins now, and the caller's work meanwhile."""

    def __init__(self, seconds: float, meanwhile: Callable[[], None]) -> None:
        self.deadline = time.monotonic() + min(seconds, MAX_RESPONSE_TIME)
        self.meanwhile = meanwhile


def probe(
    endpoint: Endpoint,
    check: str,
    headers: Headers,
    seconds: float = 0.0,
    *,
    is_own: bool = False,
    while_waiting: Callable[[], None] = lambda: None,
) -> ProbeResult:
    """Return whether the service at `endpoint` is ready.

    Args:
        endpoint: where the load balancers reach the service.
        check: a path, or an ``http://`` URL whose host replaces the Host header. Without a `check`, an
            accepted connection is enough.
        headers: those of the load balancers' health check.
        seconds: how long the response may take. It gets at least `RESPONSE_TIMEOUT`.
        is_own: whether `endpoint` has the address that this host advertises.
        while_waiting: called before each further connection, until the response arrives.
    """
    for address in _addresses(endpoint, is_own=is_own):
        try:
            connection = socket.create_connection(address, CONNECT_TIMEOUT)
        except OSError:
            continue
        with connection:
            if not check:
                return ProbeResult()
            return _request(connection, endpoint, check, headers, _Wait(seconds, while_waiting))
    return ProbeResult(f"nothing accepts connections at {host_port(*endpoint)}")


def _addresses(endpoint: Endpoint, *, is_own: bool) -> Iterator[Endpoint]:
    """Yield `endpoint`, and then the local listeners on its port if this host is behind NAT.

    Such a host often cannot reach the address that it advertises.
    """
    yield endpoint
    if is_own and not _is_local(endpoint[0]):
        for address, _ in listeners(endpoint[1]):
            if address.is_unspecified:
                yield "127.0.0.1" if address.version == 4 else "::1", endpoint[1]
            elif not address.is_loopback:
                yield str(address), endpoint[1]


def _is_local(host: str) -> bool:
    with suppress(OSError), socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as unused:
        unused.bind((host, 0))
        return True
    return False


def _request(
    connection: socket.socket, endpoint: Endpoint, check: str, headers: Headers, wait: _Wait
) -> ProbeResult:
    """Request `check` over `connection`."""
    sent = CheckRequest(endpoint, check, dict(headers))
    request = f"GET {sent.path} at {host_port(*endpoint)}"
    try:
        address = connection.getpeername()[:2]
        status = _first_status(sent, connection, wait)
    except TimeoutError:
        return ProbeResult(f"{request} gets no response", has_timed_out=True)
    except OSError as error:
        return ProbeResult(f"{request} fails: {os_reason(error)}")
    except ValueError:
        return ProbeResult(
            f"{request} cannot be sent: the load balancer's health check has an invalid header"
        )
    if status is None:
        return ProbeResult(f"{request} gets a response that is not HTTP")
    if retry := sent.retry_for(status):
        connection.close()  # a server with one worker may wait for that
        with suppress(OSError), socket.create_connection(address, CONNECT_TIMEOUT) as second:
            if second_status := _first_status(retry, second, wait):
                sent, status = retry, second_status
    return _result(request, status, sent.headers["Host"])


def _first_status(request: CheckRequest, first: socket.socket, wait: _Wait) -> int | None:
    """Send `request` until `first` has a response or a later connection passes, and return the status.

    An application that is loading may accept a connection and never respond to it, so new connections are
    needed. A slow page needs the earlier connections to stay open, and may reject the later ones meanwhile.
    """
    deadline = max(wait.deadline, time.monotonic() + RESPONSE_TIMEOUT)
    address, connections = first.getpeername()[:2], [first]
    interval, status = HEDGE_INTERVAL, None
    request.send(first)
    with ExitStack() as later:
        while (remaining := deadline - time.monotonic()) > 0:
            if readable := select.select(connections, [], [], min(remaining, interval))[0]:
                connection = readable[-1]
                connection.settimeout(max(deadline - time.monotonic(), RESPONSE_TIMEOUT))
                if connection is first:
                    return read_status(first)
                connections.remove(connection)
                with suppress(OSError), connection:
                    status = read_status(connection)
                if status in PASSING or (request.retry_for(status) and status not in BUSY_STATUSES):
                    return status
                interval = PROBE_INTERVAL  # `first` may never get a response
            elif remaining > interval:
                interval = HEDGE_INTERVAL
                wait.meanwhile()
                with suppress(OSError):  # the application may be too busy with the first request
                    connection = later.enter_context(socket.create_connection(address, CONNECT_TIMEOUT))
                    request.send(connection)
                    connections.append(connection)
    if status is None:
        raise TimeoutError
    return status


def _result(request: str, status: int, host: str) -> ProbeResult:
    if status == 400:  # how Django rejects a host name
        return ProbeResult(
            f"{request} returns 400 for the Host {host} (--check http://HOST/PATH sends another)"
        )
    if status not in PASSING:
        return ProbeResult(f"{request} returns {status}")
    if status >= 300:
        advice = "give --check a path that returns 200"
        return ProbeResult(warning=f"{request} returns the redirect {status}, which proves little: {advice}")
    return ProbeResult()


def listening_sockets(endpoint: Endpoint) -> frozenset[str]:
    """Return the inodes of the sockets in this network namespace that accept connections for `endpoint`."""
    host, port = endpoint
    return frozenset(inode for at, inode in listeners(port) if at.is_unspecified or str(at) == host)


def listeners(port: int) -> list[tuple[IPv4Address | IPv6Address, str]]:
    """Return the address and the inode of each socket that listens on `port`."""
    return [(address, inode) for address, at_port, inode in all_listeners() if at_port == port]
