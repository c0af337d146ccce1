"""A TCP readiness probe for containers that have no health check."""

from collections.abc import Iterable

import trio

from gossip.text.host_port import split_host_port

CONNECT_TIMEOUT = 1.0
PROXY_CLOSE_TIMEOUT = 0.1
"""Seconds that a connection must stay open. Docker's proxy accepts it even if the container does not."""


async def accepts_connections(address: str, local_hosts: Iterable[str]) -> bool:
    """Return whether `address` accepts a connection. ``:PORT`` is tried at each of `local_hosts`."""
    host, port = split_host_port(address) or ("", None)
    for candidate in (host,) if host else local_hosts:
        if await _stays_open(candidate, int(port or 0)):
            return True
    return False


async def _stays_open(host: str, port: int) -> bool:
    with trio.move_on_after(CONNECT_TIMEOUT):
        try:
            async with await trio.open_tcp_stream(host, port) as stream:
                with trio.move_on_after(PROXY_CLOSE_TIMEOUT):
                    return await stream.receive_some(1) != b""
                return True
        except (OSError, trio.BrokenResourceError):
            return False
    return False
