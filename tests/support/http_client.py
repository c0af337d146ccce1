"""The tests' client for single HTTP requests. Each request has its own connection.

`tests.support.load` sends many requests. A test of an unfinished or malformed request writes its own bytes.
"""

import socket
import urllib.request
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPMessage, HTTPResponse
from io import BytesIO
from types import SimpleNamespace
from typing import NamedTuple
from urllib.error import HTTPError

import trio

from tests.support.waiting import TIMEOUT

Address = tuple[str, int]


class Response(NamedTuple):
    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode()


def request(
    address: Address,
    path: str = "/",
    headers: Mapping[str, str] = {},
    *,
    method: str = "GET",
    timeout: float = TIMEOUT,
    over: socket.socket | None = None,
) -> Response:
    """Return the response, whatever its status. A failed connection raises `OSError`.

    `over` is a connection to use and close, such as one with TLS. `address` then only sets the Host header.
    """
    with closing(HTTPConnection(*address, timeout)) as connection:
        connection.sock = over
        connection.request(method, path, headers=dict(headers))
        with connection.getresponse() as response:
            return Response(response.status, response.headers, response.read())


async def request_async(
    address: Address, path: str = "/", headers: Mapping[str, str] = {}, *, method: str = "GET"
) -> Response:
    """Do what `request` does, in a test whose servers may run in the same Trio loop."""
    received = await exchange_async(address, encode_request(path, headers, method=method))
    with HTTPResponse(SimpleNamespace(makefile=lambda _mode: BytesIO(received)), method=method) as response:
        response.begin()
        return Response(response.status, response.headers, response.read())


def encode_request(path: str = "/", headers: Mapping[str, str] = {}, *, method: str = "GET") -> bytes:
    """Return a request without a body. An empty value omits its header, and without a Host it is HTTP/1.0."""
    sent = {name: value for name, value in {"Host": "x", "Connection": "close", **headers}.items() if value}
    version = "1.1" if "Host" in sent else "1.0"
    lines = [f"{method} {path} HTTP/{version}", *(f"{name}: {value}" for name, value in sent.items())]
    return "\r\n".join((*lines, "", "")).encode("latin-1")


async def exchange_async(address: Address, data: bytes) -> bytes:
    """Send `data`, and return all that arrives until the server closes the connection."""
    async with await trio.open_tcp_stream(*address) as stream:
        await stream.send_all(data)
        return b"".join([chunk async for chunk in stream])


def urlopen(url: str | urllib.request.Request, timeout: float) -> HTTPResponse:
    """Open a URL, follow its redirects, and raise `HTTPError` for an error status.

    This closes the error's connection. Otherwise Python 3.14 emits a ResourceWarning in an unrelated test.
    """
    try:
        return urllib.request.urlopen(url, timeout=timeout)
    except HTTPError as error:
        error.close()
        raise
