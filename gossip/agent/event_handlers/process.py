"""Runs one handler script, with limits on its run time and its captured output (docs/protocol 7)."""

import errno
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress

import trio

KILL_DELAY = 2.0
"""Seconds between SIGTERM and SIGKILL when a script is stopped.

It is also how long the children of a finished script may keep its output pipe open.
"""
MAX_OUTPUT_BYTES = 8192
"""Only this many bytes at the end of a script's output are kept, as in Serf."""


async def run_script(
    script: str, variables: Mapping[str, str], stdin: bytes, time_limit: float
) -> tuple[int | None, bytes]:
    """Run `script` in a shell, and return its exit status and the end of its output.

    The status is None if the script was stopped after `time_limit` seconds. The script runs in its own
    process group. The whole group is stopped on a timeout, or if the caller is cancelled.

    Raises:
        OSError: there is no shell, the process cannot be created, or a variable has an invalid value.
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
    except ValueError as error:  # a name from a peer may contain characters that a variable cannot hold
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
    """Stop a running script and its children. The children of a finished script are left running."""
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
