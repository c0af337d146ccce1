"""Manages the demo's child processes. Each process has its own session and its own log file."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import trio

STOP_TIMEOUT = 6.0
KILL_TIMEOUT = 5.0


class ChildProcesses:
    """Starts and stops processes by name. Call `stop_all` at the end, so that no process is left."""

    def __init__(self) -> None:
        self._running: dict[str, trio.Process] = {}

    async def start(self, name: str, command: Sequence[str], log: Path) -> trio.Process:
        """Start `command` and redirect its output to the file `log`.

        Raises:
            OSError: the command cannot be executed.
        """
        with log.open("wb") as sink:
            return await self._start(name, command, sink.fileno(), sink.fileno())

    async def start_with_pipe(self, name: str, command: Sequence[str]) -> trio.Process:
        """Start `command` with its standard error connected to a pipe, which the caller must read.

        Raises:
            OSError: the command cannot be executed.
        """
        return await self._start(name, command, subprocess.DEVNULL, subprocess.PIPE)

    def signal(self, name: str, number: signal.Signals) -> None:
        """Send a signal to a process. Do nothing if the process has exited."""
        self._running[name].send_signal(number)

    async def wait(self, name: str) -> int:
        """Wait until the process exits, and return its exit code."""
        return await self._running[name].wait()

    def pid(self, name: str) -> int:
        """Return the ID of the process."""
        return self._running[name].pid

    def is_known(self, name: str) -> bool:
        """Return whether a process with this name was started."""
        return name in self._running

    def has_ended(self, name: str) -> bool:
        """Return whether the process has exited."""
        return self._running[name].poll() is not None

    async def stop(self, name: str) -> bool:
        """Send SIGTERM, twice if necessary, and wait. Return False if the process is still running."""
        process = self._running[name]
        for _ in range(2):
            process.terminate()
            with trio.move_on_after(STOP_TIMEOUT):
                await process.wait()
                return True
        return False

    async def stop_all(self) -> None:
        """Kill the processes that are still running, with their children."""
        for process in self._running.values():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        with trio.move_on_after(KILL_TIMEOUT):
            for process in self._running.values():
                await process.wait()

    async def _start(self, name: str, command: Sequence[str], stdout: int, stderr: int) -> trio.Process:
        process = await trio.lowlevel.open_process(
            list(command),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            # Ctrl-C in the terminal must reach only the demo, which stops its children in order.
            start_new_session=True,
        )
        self._running[name] = process
        return process
