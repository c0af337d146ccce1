"""HTTPS clients that each have their own address, connection and cookies."""

import select
import socket
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

from tests.support.load import HOST_NAME, HTTPS_PORT
from tests.support.site import TIMEOUT

PASSWORD = "ann:a long random password"


class Response(NamedTuple):
    status: int | str  # the name of an error if there was no response
    server: str = ""
    cookies: tuple[str, ...] = ()  # those that the response sets
    body: bytes = b""


class Client(HTTPConnection):
    """A client at the address `source`. Like a browser, it notices that an idle connection is closed."""

    def __init__(self, balancer, source, tls, *, keeps_cookies=False):
        super().__init__(balancer, HTTPS_PORT, TIMEOUT, (source, 0))
        self.tls, self.keeps_cookies = tls, keeps_cookies
        self._jar = {}

    def connect(self):
        plain = socket.create_connection((self.host, self.port), self.timeout, self.source_address)
        self.sock = self.tls.wrap_socket(plain, server_hostname=HOST_NAME)

    def get(self, path="/echo", headers=()):
        if self.sock and select.select([self.sock], [], [], 0)[0]:
            self.close()
        try:
            self.request("GET", path, headers=self._headers() | dict(headers))
            response = self.getresponse()
            body = response.read()
        except (OSError, HTTPException) as error:
            self.close()
            return Response(type(error).__name__)
        cookies = tuple(each.partition(";")[0] for each in response.headers.get_all("Set-Cookie", ()))
        if self.keeps_cookies:
            self._jar |= {each.partition("=")[0]: each for each in cookies}
        return Response(response.status, response.getheader("X-Server", ""), cookies, body)

    def _headers(self):
        credentials = b64encode(PASSWORD.encode()).decode()
        always = {
            "Host": HOST_NAME,
            "X-User": self.source_address[0],
            "Authorization": f"Basic {credentials}",
        }
        return always | ({"Cookie": "; ".join(self._jar.values())} if self._jar else {"Accept": "text/html"})


def responses_of(clients):
    """Let each client send one request, and return the responses by client."""
    with ThreadPoolExecutor(12) as threads:
        return dict(zip(clients, threads.map(Client.get, clients), strict=True))
