"""Sends raw bytes to a control socket, and reads its response."""

from pathlib import Path

import trio
import trio.testing

from tests.support.waiting import TIMEOUT


async def read_all(stream: trio.SocketStream) -> bytes:
    with trio.fail_after(TIMEOUT):
        return b"".join([chunk async for chunk in stream])


async def exchange(path: Path, request: bytes) -> bytes:
    """Send bytes, close the sending side, and return everything that the server sends."""
    async with await trio.open_unix_socket(path) as stream:
        await stream.send_all(request)
        await stream.send_eof()
        return await read_all(stream)
