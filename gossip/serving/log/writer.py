"""Writes log lines to stderr in a separate thread, so that a stalled reader never blocks the program.

If `docker logs`, journald or a pager stops reading, the pipe fills up. A direct write would then block the
event loop, and the cluster would declare this member dead. Instead, lines wait in a bounded queue. Lines that
do not fit are dropped and counted, and the count is logged when reading resumes.

Waking the thread costs more than the write. While no line is waiting, a line is therefore written at once if
the kernel can do that without blocking, as it can for sockets and, in recent versions, for pipes.
"""

import os
import select
import stat
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from io import UnsupportedOperation
from typing import TextIO

MAX_QUEUED_BYTES = 1024 * 1024
"""Maximum bytes of queued lines, which is about 5,000 lines. Further lines are dropped."""
FLUSH_TIMEOUT = 2.0
"""Seconds to wait at exit for the queued lines to be read."""
CURRENT_OFFSET = -1
"""The offset that makes `pwritev` behave like `write`."""
CHUNK_BYTES = 64 * 1024
"""Bytes written at once: the capacity of a pipe."""
BURST_LINES, BURST_PAUSE = 8, 0.05
"""After writing this many lines at once, the thread lets further lines collect for this many seconds."""


class LineWriter:
    """Writes lines to `stream`. `report` formats the line that says how many lines were dropped.

    The thread starts with the first queued line. It writes directly to the file descriptor, because a blocked
    write would hold the lock of a Python file object and keep the interpreter from exiting.
    """

    def __init__(self, stream: TextIO | None, report: Callable[[int], str]) -> None:
        self.dropped = 0
        self._stream = stream
        self._fd = _descriptor(stream)
        self._report = report
        self._lines: deque[bytes] = deque()
        self._queued = 0  # bytes, including those being written
        self._unreported = 0
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._closing = False
        self._thread: threading.Thread | None = None

    def put(self, line: str) -> None:
        """Write or queue `line`, or drop it if the queue is full or closed; never waits for the reader."""
        data = line.encode("utf-8", "backslashreplace") + b"\n"
        with self._lock:
            if self._closing or self._queued + len(data) > MAX_QUEUED_BYTES:
                self._drop(1)
                return
            if self._fd is not None and not self._queued and not self._unreported:
                data = _write_nowait(self._fd, data)
                if not data:
                    return
            self._lines.append(data)
            self._queued += len(data)
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="log writer", daemon=True)
                with suppress(RuntimeError):  # the process limit is used up: the next line tries again
                    thread.start()
                    self._thread = thread
            if len(self._lines) == 1:  # the thread waits only while there is no line
                self._changed.notify_all()

    def close(self) -> None:
        """Stop accepting lines, and wait at most `FLUSH_TIMEOUT` for the reader to take the queued lines."""
        with self._lock:
            self._closing = True
            self._changed.notify_all()
        if self._thread is not None:
            self._thread.join(FLUSH_TIMEOUT)
        else:
            self._run()  # lines are queued only if no thread could start

    def _run(self) -> None:
        while chunk := self._next_chunk():
            is_written = self._write(b"".join(chunk))
            with self._lock:
                self._queued -= sum(map(len, chunk))
                if not is_written:
                    self._drop(len(chunk))
                    continue
                lost = self._unreported
            if lost:
                self._write(self._report(lost).encode() + b"\n")
                with self._lock:
                    self._unreported -= lost
            if len(chunk) >= BURST_LINES and self._queued < CHUNK_BYTES and not self._closing:
                time.sleep(BURST_PAUSE)

    def _next_chunk(self) -> list[bytes]:
        """Return the next lines; none if the writer is closed and everything is written."""
        with self._lock:
            self._changed.wait_for(lambda: self._lines or self._closing)
            chunk: list[bytes] = []
            size = 0
            while self._lines and (not chunk or size + len(self._lines[0]) <= CHUNK_BYTES):
                size += len(self._lines[0])
                chunk.append(self._lines.popleft())
            return chunk

    def _drop(self, lines: int) -> None:
        self.dropped += lines
        self._unreported += lines

    def _write(self, data: bytes) -> bool:
        """Write all of `data`. Return False on an error such as a closed pipe or a full disk."""
        try:
            if self._fd is not None:
                _write_all(self._fd, data)
            elif self._stream is not None:
                self._stream.write(data.decode())
                self._stream.flush()
        except (OSError, ValueError):  # ValueError: the stream was closed
            return False
        return True


def _descriptor(stream: TextIO | None) -> int | None:
    """Return the file descriptor of `stream`, or None for an in-memory stream."""
    if stream is not None:
        with suppress(OSError, ValueError, UnsupportedOperation):
            stream.flush()
            return stream.fileno()
    return None


def _write_nowait(fd: int, data: bytes) -> bytes:
    """Write as much of `data` as is possible without blocking, and return the rest."""
    try:
        if stat.S_ISREG(os.fstat(fd).st_mode):
            return data  # a frozen file system blocks despite the flag
        return data[os.pwritev(fd, [data], CURRENT_OFFSET, os.RWF_NOWAIT) :]
    except (OSError, AttributeError, NotImplementedError):  # Python may be built without this call
        return data


def _write_all(fd: int, data: bytes) -> None:
    rest = memoryview(data)
    while rest:
        try:
            rest = rest[os.write(fd, rest) :]
        except BlockingIOError:  # another process that shares the descriptor made it non-blocking
            poll = select.poll()
            poll.register(fd, select.POLLOUT)
            poll.poll()
