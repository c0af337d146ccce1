"""Serves a Unix socket in place of HAProxy, and relays commands to the real HAProxy."""

from contextlib import asynccontextmanager

import trio


@asynccontextmanager
async def serving_unix(path, handler):
    """Call `handler` with each connection to `path`, until the block ends."""
    with trio.socket.socket(trio.socket.AF_UNIX) as listener:
        await listener.bind(str(path))
        listener.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, handler, [trio.SocketListener(listener)])
            yield
            nursery.cancel_scope.cancel()


async def forward(line, path):
    """Send `line` to the socket at `path`, and return the whole response."""
    async with await trio.open_unix_socket(path) as stream:
        await stream.send_all(line)
        await stream.send_eof()
        return b"".join([chunk async for chunk in stream])
