"""A client that keeps a WebSocket to the shop open."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from wsproto import ConnectionType, WSConnection, events

from tests.e2e.containers.engine import Address
from tests.e2e.containers.visitors import TIMEOUT


@contextmanager
def open_websocket(site: Address) -> Iterator[None]:
    """Keep an idle WebSocket open during a ``with`` block. Raise `ConnectionError` if the handshake fails."""
    client = WSConnection(ConnectionType.CLIENT)
    with socket.create_connection(site, TIMEOUT) as connection, connection.makefile("rb") as lines:
        connection.sendall(client.send(events.Request("localhost", "/chat")))
        status_line = lines.readline()
        if not status_line.startswith(b"HTTP/1.1 101"):
            raise ConnectionError(f"the shop rejected the WebSocket with {status_line!r}: see the site's log")
        yield
