"""HAProxy's command line for callers without an event loop; all others use `lb.haproxy.cli_socket`.

Only the standard library is imported: a container that stops has no time for Trio.
"""

import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

MAX_ANSWER_BYTES = 4 * 1024 * 1024
"""``show servers state`` of a thousand servers is 71 kB."""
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
    """Return the answer to `command`, of one beyond `MAX_ANSWER_BYTES` the beginning.

    Raises:
        OSError: nobody answers within `timeout` seconds.
    """
    answer = bytearray()
    with connected(path, timeout) as connection:
        connection.sendall(command.encode() + b"\n")
        connection.shutdown(socket.SHUT_WR)  # or a master would wait for the next command
        while len(answer) < MAX_ANSWER_BYTES and (chunk := connection.recv(CHUNK)):
            answer += chunk
    return answer.decode("utf-8", "surrogateescape")
