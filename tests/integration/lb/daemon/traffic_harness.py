"""A failing application, and what HAProxy does with its server."""

import trio

from lb.policy.view import ServerName
from tests.integration.lb.run_harness import Balanced

HOUR = 3600.0


async def is_drained(scene: Balanced, server: str) -> bool:
    return (await scene.haproxy.observer.view()).servers[ServerName("web", server)].is_drained


async def is_in_rotation(scene: Balanced, server: str) -> bool:
    return not await is_drained(scene, server)


async def fail_request(stream: trio.SocketStream) -> None:
    try:
        if await stream.receive_some():
            await stream.send_all(b"HTTP/1.1 500 Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
    except trio.BrokenResourceError:
        pass  # HAProxy resets the connections of its health checks
