"""Clients of the reference site: a browser that verifies certificates, a WebSocket, and a constant load."""

import select
import socket
import ssl
from collections.abc import Mapping

from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, Event, Request, TextMessage

from tests.support.http_client import request
from tests.support.load import Http, Load, Traffic
from tests.support.waiting import NotReadyError

TIMEOUT = 10.0
RATE = 100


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
        response = request((host, 80), headers=headers, over=self.connect(host, tls=tls))
        return response.status, response.text.strip()

    def load(self, *, tls: bool = True, max_in_flight: int = 10) -> Load:
        """Return a load of `RATE` requests per second to the shop. Half of them reuse connections."""
        options = {"port": 443, "tls": self._context} if tls else {"port": 80}
        kinds = {"new": Http(**options), "reused": Http(keep_alive=True, **options)}
        traffic = [Traffic(kind, RATE / 2, send) for kind, send in kinds.items()]
        return Load([self.address], traffic, TIMEOUT, max_in_flight)

    def own_address(self) -> str:
        """Return the address from which this browser connects."""
        with self.connect("", tls=False) as connection:
            return str(connection.getsockname()[0])

    def certificate(self, host: str) -> bytes:
        """Return the verified certificate that is served for `host`, in DER."""
        with self.connect(host) as connection:
            return connection.getpeercert(binary_form=True)


def ping_redis(address: str) -> bytes:
    """Return the reply to Redis's PING command."""
    try:
        with socket.create_connection((address, 6379), TIMEOUT) as connection:
            connection.sendall(b"PING\r\n")
            return connection.recv(100)
    except OSError as error:
        raise NotReadyError(repr(error)) from error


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
