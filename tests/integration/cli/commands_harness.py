"""Helpers that the tests of several commands share."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gossip.ipc.bodies import (
    Member,
)


def member(name, tags, addr=b"\x7f\0\0\1", status="alive"):
    return Member(name, addr, 7946, tags, status, 1, 5, 2, 2, 5, 5)


@contextmanager
def control(path: Path, answer: bytes) -> Iterator[list[bytes]]:
    """Respond to one client on the Unix socket `path`, and record its request."""
    asked: list[bytes] = []
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve() -> None:
            client, _ = listener.accept()
            with client:
                asked.append(client.recv(65536))
                client.sendall(answer)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield asked
        thread.join(10)


def http(body: bytes, status: str = "200 OK") -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
