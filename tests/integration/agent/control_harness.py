"""Helpers that test_control.py shares with other test modules."""

from pathlib import Path

import trio
import trio.testing

from tests.integration.agent.harness import PATIENCE


async def read_all(stream: trio.SocketStream) -> bytes:
    data = b""
    with trio.fail_after(PATIENCE):
        while chunk := await stream.receive_some():
            data += chunk
    return data


async def exchange(path: Path, request: bytes) -> bytes:
    """Send bytes, close the sending side, and return everything that the server sends."""
    async with await trio.open_unix_socket(path) as stream:
        await stream.send_all(request)
        await stream.send_eof()
        return await read_all(stream)
