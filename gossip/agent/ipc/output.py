"""Writes the responses and records of one IPC connection, without interleaving their bytes."""

import os

import trio

WRITE_TIMEOUT = 60.0
"""Seconds that a client has to read one response or record before its connection is closed."""


class Output:
    """The sending side of a client's socket."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.is_response_due = False  # a response goes before the events that its command causes
        self._stream = stream
        self._lock = trio.Lock()
        self._unsent = b""  # the part of a message that `write_nowait` could not write

    @property
    def is_idle(self) -> bool:
        """Whether all messages so far have been written completely, and no response is due."""
        return not (self.is_response_due or self._unsent or self._lock.locked())

    def write_nowait(self, message: bytes) -> bool:
        """Write as much of `message` as the socket accepts. Call this only while `is_idle` is true.

        Return whether that was all. If not, the next `write` sends the rest first, and reports any error.
        """
        try:
            written = os.write(self._stream.socket.fileno(), message)
        except OSError:
            written = 0
        self._unsent = message[written:]
        return not self._unsent

    async def write(self, message: bytes) -> None:
        """Write `message` after all earlier messages.

        Raises:
            trio.BrokenResourceError: the client has disconnected.
            trio.TooSlowError: the client has stopped reading.
        """
        async with self._lock:
            data, self._unsent = self._unsent + message, b""
            with trio.fail_after(WRITE_TIMEOUT):  # excludes the time spent waiting for the lock
                await self._stream.send_all(data)

    async def end(self) -> None:
        """Close the sending side after all earlier writes. `write` then raises `trio.ClosedResourceError`."""
        async with self._lock:
            await self._stream.send_eof()
