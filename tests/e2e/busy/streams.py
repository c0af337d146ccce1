"""Holds many WebSockets and event streams of `application` open, and counts those that were closed."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from tests.applications.busy_server import PING, PONG, raise_descriptor_limit
from tests.support.load import CHUNK, HOST_NAME
from tests.support.waiting import TIMEOUT

PARALLEL = 20
UPGRADE = (
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
)


class Streams:
    """`count` streams that are open during the `with` block. Half of the streams are WebSockets."""

    def __init__(self, address, port, count, tls=None, host=HOST_NAME, prefix=""):
        self._endpoint, self._count, self._tls, self._host = (address, port), count, tls, host
        self._prefix = prefix

    def __enter__(self):
        raise_descriptor_limit()
        half = range(self._count // 2)
        with ExitStack() as self._sockets, ThreadPoolExecutor(PARALLEL) as pool:
            self._websockets = list(pool.map(lambda _: self._open("/ws", b"101", *UPGRADE), half))
            self._event_streams = list(pool.map(lambda _: self._open("/events", b"200"), half))
            self._sockets = self._sockets.pop_all()
        return self

    def __exit__(self, *_error):
        self._sockets.close()

    def count_closed(self):
        """Count the WebSockets that do not respond to a ping, and the event streams that have ended."""
        with ThreadPoolExecutor(PARALLEL) as pool:
            responds = list(pool.map(_responds_to_ping, self._websockets))
        return responds.count(False) + sum(map(_has_ended, self._event_streams))

    def _open(self, path, status, *headers):
        stream = socket.create_connection(self._endpoint, TIMEOUT)
        if self._tls:
            stream = self._tls.wrap_socket(stream, server_hostname=self._host)
        self._sockets.enter_context(stream)
        lines = f"GET {self._prefix}{path} HTTP/1.1", f"Host: {self._host}", *headers, "", ""
        stream.sendall("\r\n".join(lines).encode())
        head = stream.recv(CHUNK)
        assert head.startswith(b"HTTP/1.1 " + status), head
        return stream


def _responds_to_ping(websocket):
    with suppress(OSError):
        websocket.sendall(PING)
        return websocket.recv(CHUNK) == PONG
    return False


def _has_ended(stream):
    stream.setblocking(False)
    try:
        while stream.recv(CHUNK):
            pass
    except OSError as error:
        return not isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return True
