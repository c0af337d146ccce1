"""Probes whether an address accepts connections, refuses them, or responds to a request."""

import errno
from collections.abc import Iterable
from enum import Enum, auto
from itertools import islice
from socket import AF_INET, AF_INET6

import trio

MAX_CONNECTS = 16
"""Maximum connections per call. Members choose the addresses, and must not get a port scanner that way."""
MAX_CONCURRENT_PROBES = 64
ACCEPT_TIMEOUT = 0.5
REFUSAL_TIMEOUT = 0.2
"""Seconds. A refusal takes only one round trip, and an unresponsive server is probed repeatedly."""
RESPONSE_TIMEOUT = 0.25
"""Seconds allowed for connecting and receiving the first byte, in total."""
PROBE_REQUEST = b"OPTIONS * HTTP/1.0\r\nUser-Agent: gossip-lb\r\n\r\n"
_HOST_UNREACHABLE = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ETIMEDOUT)
"""The errors that the local kernel or a router reports for a host that does not respond."""

SocketAddress = tuple[str, int]
"""IP address and port."""


class Reaction(Enum):
    """What a host's kernel does with a connection."""

    ACCEPTED = auto()
    REJECTED = auto()  # or the error may be local
    NONE = auto()


async def find_reactions(addresses: Iterable[SocketAddress]) -> dict[SocketAddress, Reaction]:
    """Connect to each of `addresses`, and return its reaction."""
    by_error = {None: Reaction.ACCEPTED} | dict.fromkeys(_HOST_UNREACHABLE, Reaction.NONE)
    errors = await _probe_all(addresses, ACCEPT_TIMEOUT)
    return {address: by_error.get(error, Reaction.REJECTED) for address, error in errors.items()}


async def find_accepting(
    addresses: Iterable[SocketAddress], limit: int = MAX_CONNECTS
) -> frozenset[SocketAddress]:
    """Return the addresses that accept a connection in time. At most `limit` are probed."""
    errors = await _probe_all(islice(addresses, limit), ACCEPT_TIMEOUT)
    return frozenset(address for address, error in errors.items() if error is None)


async def find_refusing(addresses: Iterable[SocketAddress]) -> frozenset[SocketAddress]:
    """Return the addresses that refuse a connection in time: the host is up, but nothing is listening.

    At most `MAX_CONNECTS` addresses are probed.
    """
    errors = await _probe_all(islice(addresses, MAX_CONNECTS), REFUSAL_TIMEOUT)
    return frozenset(address for address, error in errors.items() if error == errno.ECONNREFUSED)


async def find_unresponsive(addresses: Iterable[SocketAddress]) -> frozenset[SocketAddress]:
    """Return the addresses that do not respond in time. A refused connection counts as a response.

    A connection proves nothing, because the kernel accepts connections for a frozen process. The probe
    therefore sends a request. An HTTP server responds, and a server that expects another protocol sends an
    error or closes the connection. To be safe, an error that may be local counts as a response too.
    """
    errors = await _probe_all(addresses, RESPONSE_TIMEOUT, PROBE_REQUEST)
    return frozenset(address for address, error in errors.items() if error in _HOST_UNREACHABLE)


async def _probe_all(
    addresses: Iterable[SocketAddress], seconds: float, request: bytes = b""
) -> dict[SocketAddress, int | None]:
    """Probe `addresses` concurrently, and return the result of `_probe` for each."""
    errors: dict[SocketAddress, int | None] = {}
    limit = trio.CapacityLimiter(MAX_CONCURRENT_PROBES)

    async def probe(address: SocketAddress) -> None:
        async with limit:
            errors[address] = await _probe(address, seconds, request)

    async with trio.open_nursery() as nursery:
        for address in set(addresses):
            nursery.start_soon(probe, address)
    return errors


async def _probe(address: SocketAddress, seconds: float, request: bytes) -> int | None:
    """Connect, and wait for the first byte of the response to `request`, if there is a request.

    Return None on success, ETIMEDOUT after `seconds`, or the number of another error.
    """
    with trio.move_on_after(seconds):
        try:
            # Creating the socket can fail too: without IPv6, or at the limit of open files.
            with trio.socket.socket(AF_INET6 if ":" in address[0] else AF_INET) as connection:
                await connection.connect(address)
                if request:
                    await connection.send(request)
                    await connection.recv(1)
        except OSError as error:
            return error.errno or errno.EIO
        return None
    return errno.ETIMEDOUT
