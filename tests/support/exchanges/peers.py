"""Clients and servers that send one part of a message at a time, in HTTP/1.1 or HTTP/2."""

import socket
import struct
from contextlib import suppress

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h11

from tests.support.waiting import TIMEOUT


class Peer:
    """One end of a connection, and what it has received of the current message."""

    def __init__(self, connection):
        self.socket = connection
        connection.settimeout(TIMEOUT)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.status = self.received = 0
        self.has_request = self.is_complete = self.is_closed = False

    def read_until(self, condition):
        while not condition() and not self.is_closed:
            data = b""
            with suppress(ConnectionError):
                data = self.socket.recv(65536)
            self.is_closed = not data
            if data:
                self.parse(data)

    def write(self, data):
        with suppress(ConnectionError):
            self.socket.sendall(data)

    def close(self):
        with suppress(OSError):
            self.socket.setblocking(False)
            self.socket.recv(65536)  # unread data would cause a reset
        self.socket.close()
        self.is_closed = True

    def reset(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()


class Http1(Peer):
    def __init__(self, connection, *, is_client):
        super().__init__(connection)
        self._http = h11.Connection(h11.CLIENT if is_client else h11.SERVER)

    def request(self, method, path, headers, *, ends):
        self._send(h11.Request(method=method, target=path, headers=[("host", "x"), *headers]), ends)

    def respond(self, status, headers, *, ends):
        kind = h11.InformationalResponse if status < 200 else h11.Response
        self._send(kind(status_code=status, headers=headers), ends)

    def send_body(self, data, *, ends):
        self._send(h11.Data(data), ends)

    def _send(self, event, ends):
        self.write(self._http.send(event) + (self._http.send(h11.EndOfMessage()) if ends else b""))

    def parse(self, data):
        self._http.receive_data(data)
        while (event := self._http.next_event()) not in (h11.NEED_DATA, h11.PAUSED):
            self.status = getattr(event, "status_code", self.status)
            self.received += len(getattr(event, "data", b""))
            self.has_request |= isinstance(event, h11.Request)
            self.is_complete |= isinstance(event, h11.EndOfMessage)


class Http2(Peer):
    """Uses only the first stream."""

    def __init__(self, connection, *, is_client):
        super().__init__(connection)
        self._http = h2.connection.H2Connection(h2.config.H2Configuration(is_client))
        self._http.initiate_connection()

    def request(self, method, path, headers, *, ends):
        start = [(":method", method), (":path", path), (":scheme", "http"), (":authority", "x")]
        self._send(self._http.send_headers, [*start, *headers], ends)

    def respond(self, status, headers, *, ends):
        self._send(self._http.send_headers, [(":status", str(status)), *headers], ends)

    def send_body(self, data, *, ends):
        self._send(self._http.send_data, data, ends)

    def cancel(self):
        self._http.reset_stream(1)
        self.write(self._http.data_to_send())

    def _send(self, send, content, ends):
        with suppress(h2.exceptions.StreamClosedError):
            send(1, content, end_stream=ends)
        self.write(self._http.data_to_send())

    def parse(self, data):
        try:
            events = self._http.receive_data(data)
        except h2.exceptions.ProtocolError:  # such as a truncated body
            self.close()
            return
        for event in events:
            self.status = int(dict(getattr(event, "headers", ())).get(b":status", self.status))
            self.received += len(getattr(event, "data", b""))
            self.has_request |= isinstance(event, h2.events.RequestReceived)
            self.is_complete |= isinstance(event, h2.events.StreamEnded)
            self.is_closed |= isinstance(event, h2.events.StreamReset)
        self.write(self._http.data_to_send())
