"""A fake agent that serves one IPC connection on a real socket, with responses that the test scripts."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from gossip.errors import RemoteProtocolError
from gossip.ipc.protocol import IpcRequest, RequestReader, encode_response
from gossip.wire.object_reader import CHUNK_BYTES

HOST = "127.2.1.1"
TIMEOUT = 20.0
"""The timeout, in seconds, for every wait of the fake agent."""

GARBAGE = (b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\xc1", b"\xdd\xff\xff\xff\xff", b"\x91" * 3000)
"""Bytes that a server of another protocol, or a hostile server, might send."""

Answer = Callable[[IpcRequest], bytes | None]
"""A function that returns the bytes to send for a request, or None to close the connection."""


class FinalResponse(bytes):
    """A response after which the fake agent closes the connection."""


@contextmanager
def scripted_agent(answer: Answer, *, path: Path | None = None) -> Iterator[str]:
    """Serve one client with `answer`, and yield the address. With `path`, listen on a Unix socket."""
    with socket.socket(socket.AF_UNIX if path else socket.AF_INET) as listener:
        listener.bind(str(path) if path else (HOST, 0))
        listener.listen()
        listener.settimeout(TIMEOUT)
        thread = threading.Thread(target=_serve, args=(listener, answer))
        thread.start()
        try:
            yield f"unix:{path}" if path else f"{HOST}:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join(TIMEOUT)
            assert not thread.is_alive()


def with_handshake(answer: Answer) -> Answer:
    """Wrap `answer` so that the handshake succeeds and all other requests go to `answer`."""
    return lambda request: encode_response(request) if request.command == "handshake" else answer(request)


def respond_once(data: bytes) -> Answer:
    """Return a script that sends `data` for the first request and closes the connection on the second."""
    rest = [data]
    return lambda _request: rest.pop() if rest else None


def _serve(listener: socket.socket, answer: Answer) -> None:
    try:
        connection, _ = listener.accept()
    except OSError:
        return
    with connection:
        connection.settimeout(TIMEOUT)
        reader = RequestReader()
        try:
            while data := connection.recv(CHUNK_BYTES):
                reader.receive_data(data)
                while request := reader.next_request():
                    reply = answer(request)
                    if reply is None:
                        return
                    connection.sendall(reply)
                    if isinstance(reply, FinalResponse):
                        return
        except (OSError, RemoteProtocolError):
            return
