"""HAProxy's command line for callers without an event loop; all others use `lb.haproxy.api.command_socket`.

Only the standard library is imported: a container that stops has no time for Trio.
"""

import errno
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

MAX_ANSWER_BYTES = 64 * 1024 * 1024
"""One kB of ``show stat`` for each of 1,000 servers in 64 backends. A typical line has 200 to 400 bytes."""
CHUNK = 65536
CREDENTIALS = struct.Struct("iII")
"""``struct ucred`` of unix(7): process, user, group."""


@contextmanager
def connected(path: Path, timeout: float) -> Iterator[socket.socket]:
    """Yield a connection on which each call may take `timeout` seconds.

    Raises:
        OSError: nobody listens.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        connection.connect(str(path))
        yield connection


def ask(path: Path, command: str, timeout: float) -> str:
    """Return the answer to `command`.

    Raises:
        OSError: nobody answers within `timeout` seconds, or the answer exceeds `MAX_ANSWER_BYTES`.
    """
    answer = bytearray()
    with connected(path, timeout) as connection:
        connection.sendall(command.encode() + b"\n")
        connection.shutdown(socket.SHUT_WR)  # or a master would wait for the next command
        while chunk := connection.recv(CHUNK):
            answer += chunk
            if len(answer) > MAX_ANSWER_BYTES:
                raise OSError(
                    errno.EMSGSIZE, f"haproxy's reply exceeds the limit of {MAX_ANSWER_BYTES} bytes"
                )
    return answer.decode("utf-8", "surrogateescape")
