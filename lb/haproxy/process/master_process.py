"""Starts, attaches to, waits for and signals one HAProxy master process, which can outlive gossip-lb.

The process is tracked through a pidfd, which unlike a pid can never come to refer to another process.

HAProxy's stdout and stderr go to a non-blocking pipe that HAProxy itself also holds open for reading. If
gossip-lb is not reading the pipe, HAProxy drops the lines that do not fit and keeps running. The next
gossip-lb that adopts the process reads the same pipe.

`lb.haproxy.process.supervisor` decides when to start, adopt and restart the process.
"""

import fcntl
import os
import re
import signal
import subprocess
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import trio
from msgspec import Struct

from gossip.system.original_environment import without_secrets
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.process.discovery import RunningMaster
from lb.haproxy.process.pidfd import P_PIDFD, open_pidfd, signal_pidfd

MAX_LINE_BYTES = 4096
"""Longer lines of HAProxy's log are split into pieces of this size."""
LOG_PIPE_BYTES = 256 * 1024
"""The requested capacity of the log pipe. The kernel may grant less, but at least 64 KiB."""
VERSION_TIMEOUT = 5.0
_CHUNK = 8192
"""Bytes of the log that are read at a time. Logging their lines blocks the event loop for a few ms."""
_spawn_limiter = trio.CapacityLimiter(1)
"""A dedicated thread limiter, so that DNS lookups that hang in Trio's default one cannot delay a restart."""


def haproxy_command(binary: str, config: Path, master_socket: Path) -> tuple[str, ...]:
    """Return the command line that starts HAProxy in master-worker mode and in the foreground.

    ``-db`` overrides ``daemon`` in haproxy.cfg, because a master that daemonizes cannot be supervised.
    """
    return (binary, "-W", "-db", "-S", f"{master_socket},mode,600", "-f", str(config))


def version_of(binary: str) -> tuple[int, int]:
    """Return the version that `binary` reports, or (0, 0) if that fails. HAProxy need not be running."""
    found = re.search(rb"version (\d+)\.(\d+)", _build_information(binary))
    return (0, 0) if found is None else (int(found[1]), int(found[2]))


def has_lua(binary: str) -> bool:
    """Return whether `binary` reports that it was built with Lua. HAProxy need not be running."""
    return b"+LUA" in _build_information(binary).split()


def _build_information(binary: str) -> bytes:
    """Return the output of ``binary -vv``, or b"" if that fails."""
    try:
        return subprocess.run(  # noqa: S603 - the administrator's own program
            (binary, "-vv"),
            env=without_secrets(dict(os.environ)),
            capture_output=True,
            timeout=VERSION_TIMEOUT,
            check=False,
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return b""


class Process(Struct, eq=False):
    """A running master. `is_ours` is true if this or a previous run of gossip-lb started it."""

    pid: int
    _pidfd: int  # `close` closes this descriptor and the next
    _log: int | None  # the read end of the log pipe
    is_ours: bool
    _pending: bytearray = bytearray()  # an incomplete line of the log

    @property
    def has_log(self) -> bool:
        """Whether the master's log can be read."""
        return self._log is not None

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the master. Do nothing if it has already exited."""
        with suppress(ProcessLookupError):
            signal_pidfd(self._pidfd, number)

    async def wait(self) -> int | None:
        """Wait for the master to exit, and return its exit status or the negated signal number.

        Return None if the master is not a child of this process.
        """
        await trio.lowlevel.wait_readable(self._pidfd)
        try:
            result = os.waitid(  # noqa: ASYNC222 - the process has exited, so this does not block
                P_PIDFD, self._pidfd, os.WEXITED | os.WNOHANG
            )
        except ChildProcessError:
            return None
        if result is None:
            return None
        return result.si_status if result.si_code == os.CLD_EXITED else -result.si_status

    def kill_process_group(self) -> None:
        """Kill any remaining workers, because a worker that outlives its master keeps the ports bound."""
        if self.is_ours:  # started in its own session, so the group has no other processes
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)

    async def lines(self) -> AsyncIterator[str]:
        """Yield the log line by line until every process that writes to it has exited."""
        if self._log is None:
            return
        while True:
            await trio.lowlevel.wait_readable(self._log)
            with suppress(BlockingIOError):
                chunk = os.read(self._log, _CHUNK)
                for line in _split_lines(self._pending, chunk):
                    yield line
                if not chunk:
                    return

    def last_lines(self) -> Iterator[str]:
        """Yield the lines left in the pipe after the exit, without waiting."""
        with suppress(BlockingIOError):
            while self._log is not None and (chunk := os.read(self._log, _CHUNK)):
                yield from _split_lines(self._pending, chunk)
        yield from _split_lines(self._pending, b"\n")

    def close(self) -> None:
        """Close the pidfd and the log pipe. The master keeps running."""
        for descriptor in (self._pidfd, self._log):
            if descriptor is not None:
                os.close(descriptor)
        self._log = None


async def start(command: Sequence[str]) -> Process:
    """Start HAProxy in the current working directory and in a new session.

    Raises:
        HAProxyError: the program cannot be executed, or a descriptor or process limit has been reached.
    """
    try:
        return await trio.to_thread.run_sync(_spawn, list(command), limiter=_spawn_limiter)
    except OSError as error:
        hint = " (see --haproxy-binary)" if isinstance(error, FileNotFoundError | PermissionError) else ""
        raise HAProxyError(f"cannot start {command[0]}: {error.strerror}{hint}") from error


def attach(master: RunningMaster, *, is_ours: bool) -> Process | None:
    """Attach to the running `master`. Return None if it has exited in the meantime.

    Raises:
        HAProxyError: no file descriptors are left.
    """
    try:
        pidfd = open_pidfd(master.pid)
    except ProcessLookupError:
        return None
    except OSError as error:
        raise HAProxyError(f"cannot watch haproxy process {master.pid}: {error.strerror}") from error
    return Process(master.pid, pidfd, _open_log_pipe(master.pid) if is_ours else None, is_ours=is_ours)


def _spawn(command: list[str]) -> Process:
    log, write_end = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    with ExitStack() as on_failure, ExitStack() as always:
        on_failure.callback(os.close, log)
        always.callback(os.close, write_end)
        with suppress(OSError):
            fcntl.fcntl(log, fcntl.F_SETPIPE_SZ, LOG_PIPE_BYTES)
        # Reopen the pipe for reading and writing, so that HAProxy gets no SIGPIPE after gossip-lb exits.
        read_write = os.open(f"/proc/self/fd/{write_end}", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        always.callback(os.close, read_write)
        child = subprocess.Popen(  # noqa: S603 - the administrator's own command
            command,
            env=without_secrets(dict(os.environ)),
            stdin=subprocess.DEVNULL,
            stdout=read_write,
            stderr=read_write,
            start_new_session=True,
        )
        on_failure.callback(child.wait)
        on_failure.callback(child.kill)
        pidfd = open_pidfd(child.pid)
        on_failure.pop_all()
    child.returncode = 0  # the child is reaped through the pidfd, so Popen must not wait for it or warn
    return Process(child.pid, pidfd, log, is_ours=True)


def _open_log_pipe(pid: int) -> int | None:
    """Open the log pipe of an HAProxy that gossip-lb started. Return None if there is no readable pipe."""
    path = Path(f"/proc/{pid}/fd/2")
    try:
        if not path.is_fifo():
            return None
        return os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None


def _split_lines(pending: bytearray, chunk: bytes) -> Iterator[str]:
    """Append `chunk` to `pending` and yield the complete lines, split at `MAX_LINE_BYTES`."""
    *lines, rest = bytes(pending + chunk).split(b"\n")
    pending[:] = rest
    if len(rest) > MAX_LINE_BYTES:
        lines.append(rest)
        pending.clear()
    for line in lines:
        for first in range(0, len(line), MAX_LINE_BYTES):
            if text := line[first : first + MAX_LINE_BYTES].decode("utf-8", "replace").strip():
                yield text
