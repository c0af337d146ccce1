"""A blocking client for HAProxy's command sockets, for callers that have no event loop.

All other callers use `lb.haproxy.api.command_socket`. This module imports only the standard library, because
it runs while a container stops, when importing Trio would take too long.
"""

import errno
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

MAX_RESPONSE_BYTES = 64 * 1024 * 1024
"""Allows 1 kB of ``show stat`` for each of 1,000 servers in 64 backends. A typical row has 200 to 400 bytes.
"""
RECEIVE_BYTES = 65536
CREDENTIALS = struct.Struct("iII")
"""The layout of ``struct ucred`` in unix(7): process id, user id and group id."""


@contextmanager
def connected(path: Path, timeout: float) -> Iterator[socket.socket]:
    """Yield a connection to the Unix socket at `path`. Each socket call times out after `timeout` seconds.

    Raises:
        OSError: the connection failed, for example because no process listens on the socket.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        connection.connect(str(path))
        yield connection


def send_command(path: Path, command: str, timeout: float) -> str:
    """Send `command` to the socket at `path` and return the complete response.

    Raises:
        OSError: HAProxy did not respond within `timeout` seconds, or the response exceeds
            `MAX_RESPONSE_BYTES`.
    """
    response = bytearray()
    with connected(path, timeout) as connection:
        connection.sendall(command.encode() + b"\n")
        connection.shutdown(socket.SHUT_WR)  # otherwise the master waits for the next command
        while chunk := connection.recv(RECEIVE_BYTES):
            response += chunk
            if len(response) > MAX_RESPONSE_BYTES:
                raise OSError(
                    errno.EMSGSIZE, f"haproxy's reply exceeds the limit of {MAX_RESPONSE_BYTES} bytes"
                )
    return response.decode("utf-8", "surrogateescape")
