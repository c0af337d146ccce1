"""Starts and stops the processes of a site, as a service manager would."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import trio

START_TIMEOUT, STOP_TIMEOUT = 60.0, 60.0


class Place:
    """A host: its address, and the prefix that makes a command run on it."""

    def __init__(self, address: str, *prefix: str) -> None:
        self.address = address
        self.prefix = prefix


async def start(command: Sequence[str], log: Path) -> trio.Process:
    """Start a service in its own session, so that the scheduler gives it a service's share of CPU time."""
    with log.open("ab") as sink:
        return await trio.lowlevel.open_process(
            list(command), stdin=subprocess.DEVNULL, stdout=sink, stderr=sink, start_new_session=True
        )


async def start_and_wait(command: Sequence[str], log: Path) -> trio.Process:
    """Start an agent or a load balancer and wait until it reports readiness, like `systemctl start`."""
    reading, writing = os.pipe()
    try:
        with log.open("ab") as sink:
            process = await trio.lowlevel.open_process(
                [*command, f"--ready-fd={writing}"],
                stdin=subprocess.DEVNULL,
                stdout=sink,
                stderr=sink,
                start_new_session=True,
                pass_fds=[writing],
            )
    finally:
        os.close(writing)
    try:
        async with trio.lowlevel.FdStream(reading) as ready:
            with trio.fail_after(START_TIMEOUT):
                assert await ready.receive_some(), f"it ended: {' '.join(command)}"
    except BaseException:
        process.kill()
        raise
    return process


async def end(process: trio.Process, number: signal.Signals = signal.SIGTERM) -> None:
    """Send a signal to a process and wait until it exits."""
    with suppress(ProcessLookupError):
        process.send_signal(number)
    with trio.move_on_after(STOP_TIMEOUT):
        await process.wait()
        return
    process.kill()
    await process.wait()
    raise AssertionError(f"{process.args} did not end within {STOP_TIMEOUT} s")
