"""Runs one handler script, with limits on its run time and its captured output (docs/protocol 7)."""

import errno
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress

import trio

from gossip.system.original_environment import current_environment, without_secrets

KILL_DELAY = 2.0
"""Seconds between SIGTERM and SIGKILL when a script is stopped.

It is also how long the output of a finished script's children still counts as the script's output.
"""
MAX_OUTPUT_BYTES = 8192
"""Only this many bytes at the end of a script's output are kept, as in Serf."""
MAX_BACKGROUND_PIPES = 64
"""Maximum number of finished scripts whose children can still print. One more closes the oldest pipe."""
SHELL = "/bin/sh"


class BackgroundOutput:
    """Discards what the children of finished scripts print. Without a reader, SIGPIPE would kill them."""

    def __init__(self) -> None:
        self._nursery: trio.Nursery | None = None
        self._readers: list[trio.CancelScope] = []  # oldest first

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Read the pipes until cancelled, and then close them."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    def adopt(self, pipe: trio.abc.ReceiveStream) -> None:
        """Read `pipe` until all its writers have closed it."""
        assert self._nursery is not None
        if len(self._readers) >= MAX_BACKGROUND_PIPES:
            self._readers.pop(0).cancel()
        reader = trio.CancelScope()
        self._readers.append(reader)
        self._nursery.start_soon(self._discard, pipe, reader)

    async def _discard(self, pipe: trio.abc.ReceiveStream, reader: trio.CancelScope) -> None:
        with reader:
            async with pipe:
                async for _ in pipe:
                    pass
        with suppress(ValueError):  # `adopt` has removed it
            self._readers.remove(reader)


async def run_script(
    script: str, variables: Mapping[str, str], stdin: bytes, time_limit: float, background: BackgroundOutput
) -> tuple[int | None, bytes]:
    """Run `script` in a shell, and return its exit status and the end of its output.

    The status is None if the script was stopped after `time_limit` seconds. The script runs in its own
    process group. The whole group is stopped on a timeout, or if the caller is cancelled. If the script
    leaves children behind, `background` takes over their output.

    Raises:
        OSError: there is no shell, the process cannot be created, or a variable has an invalid value.
    """
    process = await _start(script, variables)
    assert process.stdin is not None
    assert process.stdout is not None
    output = bytearray()
    try:
        with trio.move_on_after(time_limit) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_feed, process, stdin)
                nursery.start_soon(_collect, process, output)
                await process.wait()
                scope.deadline = trio.current_time() + KILL_DELAY  # a child may keep the pipes open
        status = process.returncode
        has_background_job = status is not None and scope.cancelled_caught
        await trio.lowlevel.checkpoint()  # `background` may have been cancelled with the caller
    except BaseException:
        await _stop_group(process)
        raise
    if has_background_job:
        background.adopt(process.stdout)
        await process.stdin.aclose()
    else:
        await _stop_group(process)
    return status, bytes(output)


async def _start(script: str, variables: Mapping[str, str]) -> trio.Process:
    try:
        return await trio.lowlevel.open_process(
            [SHELL, "-c", script],
            env={**without_secrets(current_environment()), **variables},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    except FileNotFoundError:
        reason = f"{SHELL} does not exist: event handlers need a shell, so use an image that has one"
        raise OSError(errno.ENOENT, reason) from None
    except ValueError as error:  # a name from a peer may contain characters that a variable cannot hold
        raise OSError(errno.EINVAL, str(error)) from None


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
    """Stop a running script and its children, and close its pipes. A finished script's children continue."""
    with trio.CancelScope(shield=True):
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
