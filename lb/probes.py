"""TCP probes that find out whether an address accepts or refuses connections, as HAProxy's check would."""

from collections.abc import Iterable
from socket import AF_INET, AF_INET6

import trio

MAX_CONNECTS = 16
"""Maximum connections per call. Members choose the addresses, and must not get a port scanner that way."""
ACCEPT_TIMEOUT = 0.5
REFUSAL_TIMEOUT = 0.2
"""Seconds. A refusal takes only one round trip, and an unresponsive server is probed repeatedly."""

SocketAddress = tuple[str, int]
"""IP address and port."""


async def find_accepting(addresses: Iterable[SocketAddress]) -> frozenset[SocketAddress]:
    """Return the addresses that accept a connection in time. At most `MAX_CONNECTS` are probed."""
    return frozenset(
        address for address, error in (await _connect_all(addresses, ACCEPT_TIMEOUT)).items() if error is None
    )


async def find_refusing(addresses: Iterable[SocketAddress]) -> frozenset[SocketAddress]:
    """Return the addresses that refuse a connection in time: the host is up, but nothing is listening.

    At most `MAX_CONNECTS` addresses are probed.
    """
    found = await _connect_all(addresses, REFUSAL_TIMEOUT)
    return frozenset(address for address, error in found.items() if isinstance(error, ConnectionRefusedError))


async def _connect_all(
    addresses: Iterable[SocketAddress], seconds: float
) -> dict[SocketAddress, OSError | None]:
    """Return the error, or None, of each connection attempt that finishes within `seconds`."""
    results: dict[SocketAddress, OSError | None] = {}

    async def connect(address: SocketAddress) -> None:
        try:
            # Creating the socket can fail too: without IPv6, or at the limit of open files.
            with trio.socket.socket(AF_INET6 if ":" in address[0] else AF_INET) as socket:
                await socket.connect(address)
            results[address] = None
        except OSError as error:
            results[address] = error

    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for address in list(addresses)[:MAX_CONNECTS]:
                nursery.start_soon(connect, address)
    return results
