"""Does an address accept a connection, refuse it, or neither? HAProxy's check would find the same."""

from collections.abc import Iterable
from socket import AF_INET, AF_INET6

import trio

MAX_CONNECTS = 16
"""Connections per check: members choose the addresses, and must not be able to use us as a port scanner."""
ANSWER_TIME = 0.5
REFUSAL_TIME = 0.2
"""Seconds: a refusal takes one round trip, and each silent server is tried again and again while it stays."""

Place = tuple[str, int]
"""IP address and port."""


async def find_answering(places: Iterable[Place]) -> frozenset[Place]:
    """Return the places that accept a connection in time; only `MAX_CONNECTS` are tried."""
    return frozenset(place for place, error in (await _try(places, ANSWER_TIME)).items() if error is None)


async def find_refusing(places: Iterable[Place]) -> frozenset[Place]:
    """Return the places that refuse a connection in time: the host is there, and the server is not.

    Only `MAX_CONNECTS` are tried.
    """
    found = await _try(places, REFUSAL_TIME)
    return frozenset(place for place, error in found.items() if isinstance(error, ConnectionRefusedError))


async def _try(places: Iterable[Place], patience: float) -> dict[Place, OSError | None]:
    """Return how connecting ended, where it did within `patience` seconds."""
    ended: dict[Place, OSError | None] = {}

    async def connect(place: Place) -> None:
        try:
            # Creating the socket fails, too: without IPv6, or at the limit of open files.
            with trio.socket.socket(AF_INET6 if ":" in place[0] else AF_INET) as socket:
                await socket.connect(place)
            ended[place] = None
        except OSError as error:
            ended[place] = error

    with trio.move_on_after(patience):
        async with trio.open_nursery() as nursery:
            for place in list(places)[:MAX_CONNECTS]:
                nursery.start_soon(connect, place)
    return ended
