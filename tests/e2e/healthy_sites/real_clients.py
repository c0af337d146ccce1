"""The connections that browser tabs keep open to the real web applications. `count_closed` judges them."""

import re
import socket
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.cookies import SimpleCookie
from urllib.parse import urlencode
from uuid import uuid4

from wsproto import ConnectionType, WSConnection
from wsproto.events import CloseConnection, Ping, Request, TextMessage

from tests.support.load import CHUNK, HOST_NAME
from tests.support.waiting import TIMEOUT

GITEA_USER, GITEA_PASSWORD = "customer", "a-password-for-tests"


class NoStreams:
    def __enter__(self):
        return self

    def __exit__(self, *_error):
        pass

    def count_closed(self):
        return 0


class _Tab:
    """Keeps cookies, and reads one stream in a thread until the stream or the ``with`` block ends."""

    def __init__(self, address, port, prefix=""):
        self._endpoint, self._prefix = (address, port), prefix
        self._cookies = SimpleCookie()

    def __enter__(self):
        self._socket = socket.create_connection(self._endpoint, TIMEOUT)
        self._open()
        self._reader = threading.Thread(target=self._read_until_closed, daemon=True)
        self._reader.start()
        return self

    def __exit__(self, *_error):
        with closing(self._socket), suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
            self._reader.join()

    def count_closed(self):
        return 0 if self._reader.is_alive() else 1

    def _read_until_closed(self):
        with suppress(OSError, HTTPException):
            self._read()

    def _open(self):
        raise NotImplementedError

    def _read(self):
        raise NotImplementedError

    def _cookie_header(self):
        return "; ".join(f"{name}={cookie.value}" for name, cookie in self._cookies.items())

    def _send(self, connection, path, form=None):
        headers = {"Host": HOST_NAME, "Cookie": self._cookie_header()}
        if form:
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        connection.request("POST" if form else "GET", self._prefix + path, form and urlencode(form), headers)
        response = connection.getresponse()
        for cookie in response.headers.get_all("Set-Cookie", ()):
            self._cookies.load(cookie)
        return response

    def _load(self, path, form=None, status=200):
        with closing(HTTPConnection(*self._endpoint, timeout=TIMEOUT)) as connection:
            response = self._send(connection, path, form)
            assert response.status == status, f"{response.status} for {path}"
            return response.read().decode()


class GiteaTab(_Tab):
    """Logs in, and reads the user's event stream."""

    def _open(self):
        self._load("/user/login", {"user_name": GITEA_USER, "password": GITEA_PASSWORD}, status=303)
        connection = HTTPConnection(*self._endpoint)
        connection.sock = self._socket
        self._events = self._send(connection, "/user/events")
        assert self._events.getheader("Content-Type") == "text/event-stream"

    def _read(self):
        while self._events.read1():
            pass


class NiceGuiTab(_Tab):
    """Loads the page, and opens its Socket.IO connection, which only the page's server accepts."""

    CONNECT, PING, PONG = "40", "2", "3"

    def _open(self):
        query = {
            "client_id": re.search(r"client_id\W+([\w-]+)", self._load("/"))[1],
            "tab_id": uuid4(),
            "document_id": uuid4(),
            "implicit_handshake": "true",
            "EIO": 4,
            "transport": "websocket",
        }
        self._websocket = WSConnection(ConnectionType.CLIENT)
        target = f"/_nicegui_ws/socket.io/?{urlencode(query)}"
        self._write(Request(HOST_NAME, target, extra_headers=[(b"cookie", self._cookie_header().encode())]))
        self._messages = self._receive_messages()
        next(self._messages)  # the server's settings
        self._write(TextMessage(self.CONNECT))
        assert any(message.startswith(self.CONNECT) for message in self._messages), "the handshake has failed"

    def _read(self):
        for message in self._messages:
            if message == self.PING:
                self._write(TextMessage(self.PONG))

    def _receive_messages(self):
        while chunk := self._socket.recv(CHUNK):
            self._websocket.receive_data(chunk)
            for event in self._websocket.events():
                if isinstance(event, CloseConnection):
                    return
                if isinstance(event, Ping):
                    self._write(event.response())
                elif isinstance(event, TextMessage):
                    yield event.data

    def _write(self, event):
        self._socket.sendall(self._websocket.send(event))
