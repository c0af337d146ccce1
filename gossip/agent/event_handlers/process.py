"""One run of a script within limits: of time, and of the output that is kept (docs/protocol 7)."""

import errno
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress

import trio

KILL_DELAY = 2.0
"""Seconds from SIGTERM to SIGKILL for a script that is stopped, and for its children's hold on its output."""
MAX_OUTPUT_BYTES = 8192
"""Length of the end of a script's output that is kept, as in Serf."""


async def run_script(
    script: str, variables: Mapping[str, str], stdin: bytes, time_limit: float
) -> tuple[int | None, bytes]:
    """Run `script` in a shell; return its exit status and the end of its output.

    The status is None if it ran for longer than `time_limit` seconds and was stopped. The script has its own
    process group, which is stopped as a whole, also if the caller is cancelled.

    Raises:
        OSError: there is no shell, no process can be created, or a variable has an impossible value.
    """
    environment = os.environ | variables
    try:
        process = await trio.lowlevel.open_process(
            ["/bin/sh", "-c", script],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    except ValueError as error:  # members choose names, and a variable cannot hold every character
        raise OSError(errno.EINVAL, str(error)) from None
    output = bytearray()
    try:
        with trio.move_on_after(time_limit) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_feed, process, stdin)
                nursery.start_soon(_collect, process, output)
                await process.wait()
                # A background child may keep the pipes open indefinitely.
                nursery.cancel_scope.deadline = trio.current_time() + KILL_DELAY
    finally:
        with trio.CancelScope(shield=True):
            await _stop_group(process)
    return (None if scope.cancelled_caught else process.returncode), bytes(output)


async def _feed(process: trio.Process, data: bytes) -> None:
    assert process.stdin is not None
    with suppress(trio.BrokenResourceError):  # a script need not read its input
        await process.stdin.send_all(data)
    await process.stdin.aclose()


async def _collect(process: trio.Process, output: bytearray) -> None:
    assert process.stdout is not None
    async for chunk in process.stdout:
        output += chunk
        del output[:-MAX_OUTPUT_BYTES]


async def _stop_group(process: trio.Process) -> None:
    """End a script that is still running, with its children; those of a finished script live on."""
    if process.returncode is None:
        _signal_group(process, signal.SIGTERM)
        with trio.move_on_after(KILL_DELAY):
            await process.wait()
        _signal_group(process, signal.SIGKILL)
        await process.wait()
    for pipe in (process.stdin, process.stdout):
        if pipe is not None:
            await pipe.aclose()


def _signal_group(process: trio.Process, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, number)
