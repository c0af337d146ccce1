"""Does anything live behind an address? A refusal counts, and so does an answer of any kind.

A frozen server accepts connections, because its kernel does it; so it is asked something. What it is asked
hardly matters: an HTTP server answers, one that expects TLS or another protocol complains or closes.
"""

import errno
import socket
from collections.abc import Iterable

import trio

PATIENCE = 0.25
"""Seconds for connection and answer together."""
MAX_AT_ONCE = 64
QUESTION = b"OPTIONS * HTTP/1.0\r\nUser-Agent: gossip-lb\r\n\r\n"
_NOBODY = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ETIMEDOUT)
"""Said by our own kernel, or by a router, of a host that does not answer."""

Place = tuple[str, int]
"""Host and port."""


async def find_lifeless(places: Iterable[Place]) -> frozenset[Place]:
    """Return the places where nothing answers in time."""
    lifeless: set[Place] = set()
    limit = trio.CapacityLimiter(MAX_AT_ONCE)

    async def ask(place: Place) -> None:
        async with limit:
            if not await _lives(*place):
                lifeless.add(place)

    async with trio.open_nursery() as nursery:
        for place in set(places):
            nursery.start_soon(ask, place)
    return frozenset(lifeless)


async def _lives(host: str, port: int) -> bool:
    """Tell whether there is a sign of life; an error that may be ours counts as one, to be careful."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with trio.move_on_after(PATIENCE):
        try:
            with trio.socket.socket(family) as connection:
                await connection.connect((host, port))
                await connection.send(QUESTION)
                await connection.recv(1)
        except OSError as error:
            return error.errno not in _NOBODY
        return True
    return False
