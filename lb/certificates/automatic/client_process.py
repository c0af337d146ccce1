"""Runs `lb.certificates.automatic.client` as a child process, and exchanges its messages."""

import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec
import trio

from gossip.errors import GossipError, os_reason
from gossip.system.original_environment import without_secrets
from lb.certificates.automatic.messages import MAX_MESSAGE_BYTES, Request, Step

CLIENT_TIMEOUT = 300.0
"""Seconds after which a client is killed. An authority can defeat shorter timeouts by responding slowly."""
_CLIENT_MODULE = f"{__package__}.client"


class ClientError(GossipError):
    """The client process could not start, or did not finish."""


async def run_client(request: Request, handle: Callable[[Step], Awaitable[None]]) -> None:
    """Run a client for `request`. The client waits while `handle` processes a step, and ends if it raises.

    Raises:
        ClientError: the process has failed or timed out.
    """
    try:
        process = await trio.lowlevel.open_process(
            [sys.executable, "-BPS", "-m", _CLIENT_MODULE],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            # The library reads a date in Retry-After as local time.
            env={**without_secrets(dict(os.environ)), "PYTHONPATH": os.pathsep.join(sys.path), "TZ": "UTC"},
        )
    except OSError as error:
        raise ClientError(f"cannot start the ACME client: {os_reason(error)}") from None
    assert process.stdio is not None, "the client has no pipes"
    try:
        with trio.move_on_after(CLIENT_TIMEOUT):
            with suppress(trio.BrokenResourceError):
                await _converse(process.stdio, request, handle)
            if await process.wait():
                raise ClientError(f"the ACME client exited with status {process.returncode}")
            return
        raise ClientError(f"the order did not finish within {CLIENT_TIMEOUT:.0f} s")
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.stdio.aclose()
            await process.wait()


async def _converse(
    pipes: trio.abc.Stream, request: Request, handle: Callable[[Step], Awaitable[None]]
) -> None:
    await pipes.send_all(msgspec.json.encode(request) + b"\n")
    line = b""
    async for received in pipes:
        line += received
        if len(line) > MAX_MESSAGE_BYTES:
            raise ClientError(f"the authority's response is longer than {MAX_MESSAGE_BYTES} bytes")
        if not line.endswith(b"\n"):
            continue
        try:
            step: Step = msgspec.json.decode(line, type=Step)
        except msgspec.MsgspecError as error:
            raise ClientError(f"the authority's response is invalid: {error}") from None
        await handle(step)
        await pipes.send_all(b"\n")
        line = b""
