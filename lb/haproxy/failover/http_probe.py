"""Probes whether a server is responsive. Any response counts, and so does a refused connection.

A successful TCP connect proves nothing, because the kernel accepts connections for a frozen process. The
probe therefore sends a request. Its content hardly matters: an HTTP server responds, and a server that
expects TLS or another protocol sends an error or closes the connection.
"""

import errno
import socket
from collections.abc import Iterable

import trio

PROBE_TIMEOUT = 0.25
"""Seconds allowed for connecting and receiving the first byte, in total."""
MAX_CONCURRENT_PROBES = 64
PROBE_REQUEST = b"OPTIONS * HTTP/1.0\r\nUser-Agent: gossip-lb\r\n\r\n"
_HOST_UNREACHABLE = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ETIMEDOUT)
"""The errors that the local kernel or a router reports for a host that does not respond."""

Endpoint = tuple[str, int]
"""A host and a port."""


async def find_unresponsive(endpoints: Iterable[Endpoint]) -> frozenset[Endpoint]:
    """Probe `endpoints` concurrently, and return the endpoints that do not respond in time."""
    unresponsive: set[Endpoint] = set()
    limit = trio.CapacityLimiter(MAX_CONCURRENT_PROBES)

    async def probe(endpoint: Endpoint) -> None:
        async with limit:
            if not await _is_responsive(*endpoint):
                unresponsive.add(endpoint)

    async with trio.open_nursery() as nursery:
        for endpoint in set(endpoints):
            nursery.start_soon(probe, endpoint)
    return frozenset(unresponsive)


async def _is_responsive(host: str, port: int) -> bool:
    """Return whether the endpoint responds. To be safe, an error that may be local counts as a response."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with trio.move_on_after(PROBE_TIMEOUT):
        try:
            with trio.socket.socket(family) as connection:
                await connection.connect((host, port))
                await connection.send(PROBE_REQUEST)
                await connection.recv(1)
        except OSError as error:
            return error.errno not in _HOST_UNREACHABLE
        return True
    return False
