"""Clients of the reference site: a browser that verifies certificates, a WebSocket, and a constant load."""

import http.client
import select
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus

from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, Event, Request, TextMessage

from tests.support.waiting import NotReadyError

TIMEOUT = 10.0
RATE = 100
CLIENTS = 20


class Browser:
    """Visits the load balancer at `address`, and trusts only the root certificate `root`."""

    def __init__(self, address: str, root: str) -> None:
        self.address = address
        self._context = ssl.create_default_context(cadata=root)

    def connect(self, host: str, *, tls: bool = True) -> socket.socket:
        """Open a connection for `host`. Raise NotReadyError if the connection or the handshake fails."""
        try:
            plain = socket.create_connection((self.address, 443 if tls else 80), TIMEOUT)
            return self._context.wrap_socket(plain, server_hostname=host) if tls else plain
        except OSError as error:
            raise NotReadyError(repr(error)) from error

    def get(self, host: str, *, tls: bool = True, headers: Mapping[str, str] = {}) -> tuple[int, str]:
        """Request the home page on a new connection, and return the status and the body."""
        with closing(http.client.HTTPConnection(host)) as connection:
            connection.sock = self.connect(host, tls=tls)
            return _get(connection, headers)

    def own_address(self) -> str:
        """Return the address from which this browser connects."""
        with self.connect("", tls=False) as connection:
            return str(connection.getsockname()[0])

    def certificate(self, host: str) -> bytes:
        """Return the verified certificate that is served for `host`, in DER."""
        with self.connect(host) as connection:
            return connection.getpeercert(binary_form=True)


def _get(connection: http.client.HTTPConnection, headers: Mapping[str, str] = {}) -> tuple[int, str]:
    connection.request("GET", "/", headers=dict(headers))
    with connection.getresponse() as response:
        return response.status, response.read().decode().strip()


class WebSocket:
    """A WebSocket over TLS that sends no pings."""

    def __init__(self, browser: Browser, host: str) -> None:
        self._socket = browser.connect(host)
        self._protocol = WSConnection(ConnectionType.CLIENT)
        assert isinstance(self._exchange(Request(host, "/")), AcceptConnection)

    def echo(self, text: str) -> str:
        """Send `text` and return the reply."""
        reply = self._exchange(TextMessage(text))
        assert isinstance(reply, TextMessage), reply
        return reply.data

    def stays_idle(self, seconds: float) -> bool:
        """Wait for up to `seconds`, and return whether the connection stayed open and received nothing."""
        return not select.select([self._socket], [], [], max(seconds, 0))[0]

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def _exchange(self, event: Event) -> Event:
        self._socket.sendall(self._protocol.send(event))
        while (reply := next(self._protocol.events(), None)) is None:
            self._protocol.receive_data(self._socket.recv(4096) or None)
        return reply


@contextmanager
def load(browser: Browser, host: str) -> Iterator[list[str]]:
    """Send `RATE` requests per second, and yield a list with each result: "200", another status or an error.

    Half of the clients keep their connections open. A client starts with HTTP, and changes to HTTPS when it
    is redirected. No request is retried.
    """
    results: list[str] = []
    stopped = threading.Event()

    def visit(number: int) -> None:
        due, tls = time.monotonic() + number / RATE, False
        with closing(http.client.HTTPConnection(host)) as connection:
            while not stopped.wait(max(due - time.monotonic(), 0)):
                try:
                    connection.sock = connection.sock or browser.connect(host, tls=tls)
                    result = str(_get(connection)[0])
                except (OSError, NotReadyError, http.client.HTTPException) as error:
                    result = repr(error)
                if number % 2 or result != "200":
                    connection.close()
                if result == str(HTTPStatus.PERMANENT_REDIRECT.value) and not tls:
                    tls = True
                else:
                    results.append(result)
                    due += CLIENTS / RATE

    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(visit, number) for number in range(CLIENTS)]
        try:
            yield results
        finally:
            stopped.set()
    for client in clients:
        client.result()
