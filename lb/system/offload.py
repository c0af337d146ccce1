"""Keeps computations that grow with the number of servers off the event loop.

The agent shares that loop, and its peers suspect it if it does not answer their pings in time.
"""

from collections.abc import Callable
from typing import TypeVar, TypeVarTuple

import trio

MAX_INLINE_SERVERS = 300
"""Up to this many servers, a computation takes milliseconds, and a thread would only add latency."""
BYTES_PER_SERVER = 80
"""The approximate length of a server's line in one of HAProxy's tables."""

Arguments = TypeVarTuple("Arguments")
Result = TypeVar("Result")


async def offload(servers: int, compute: Callable[[*Arguments], Result], *arguments: *Arguments) -> Result:
    """Return ``compute(*arguments)``, from a worker thread if it concerns many `servers`."""
    if servers <= MAX_INLINE_SERVERS:
        return compute(*arguments)
    return await trio.to_thread.run_sync(compute, *arguments)


def servers_in(table: str) -> int:
    """Estimate how many servers one of HAProxy's tables has."""
    return len(table) // BYTES_PER_SERVER
