"""The HTTP client for health checks: those of ``--check``, and those that gossip-lb tries before HAProxy.

Importing `http.client` would cost more than the whole health check.
"""

import _socket
from time import monotonic

from gossip.text.host_port import host_port

CONNECT_TIMEOUT = 1.0
RESPONSE_TIMEOUT = 3.0
"""Seconds that a server gets for its response, even if the command has no time left."""
PASSING = range(200, 400)
"""The status codes with which a check passes. HAProxy accepts the same by default."""
MAY_REJECT_HOST = range(400, 500)
"""The status codes after which a check is repeated with `FALLBACK_HOST`. Django sends 400, and Rails 403."""
FALLBACK_HOST = "localhost"
MAX_HEAD_BYTES = 2**20
READ_SIZE = 65536


class CheckRequest:
    """The request for `check`: a path, or an ``http://`` URL whose host replaces the Host header."""

    def __init__(self, endpoint: tuple[str, int], check: str, headers: dict[str, str]) -> None:
        self.headers = {"Host": _default_host(endpoint), "User-Agent": "gossip-deploy"}
        self.headers |= {name.title(): value for name, value in headers.items()}
        location, _, query = check.removeprefix("http://").partition("#")[0].partition("?")
        host, _, path = location.partition("/")
        if host:
            self.headers["Host"] = host
        self._endpoint = endpoint
        self.path = f"/{path}?{query}" if query else f"/{path}"

    def retry_for(self, status: int | None) -> "CheckRequest | None":
        """Return the request to try next, if `status` may reject a Host that the user did not choose."""
        has_default_host = self.headers["Host"] == _default_host(self._endpoint)
        if has_default_host and status in MAY_REJECT_HOST:
            return self.derive(self.path, {"Host": FALLBACK_HOST})
        return None

    def derive(self, path: str, headers: dict[str, str]) -> "CheckRequest":
        """Return a request for `path` at the same server, in which `headers` are added or replaced."""
        return CheckRequest(self._endpoint, path, self.headers | headers)

    def send(self, connection: _socket.socket) -> None:
        """Send the request. Raise `ValueError` for an invalid header, or the connection's `OSError`."""
        lines = [f"GET {self.path} HTTP/1.1", *(f"{name}: {value}" for name, value in self.headers.items())]
        if any("\r" in line or "\n" in line for line in lines):
            raise ValueError("a header contains a line break")
        connection.settimeout(RESPONSE_TIMEOUT)
        send_request(connection, lines, "latin-1")


def _default_host(endpoint: tuple[str, int]) -> str:
    """Return the Host that a browser would send. WordPress redirects a Host that has the default port."""
    return host_port(*endpoint).removesuffix(":80")


def send_request(connection: _socket.socket, lines: list[str], encoding: str) -> None:
    """Send the `lines` of a request that has no body."""
    connection.sendall("\r\n".join([*lines, "", ""]).encode(encoding))


def read_status(connection: _socket.socket, chunks: list[bytes] | None = None) -> int | None:
    """Return the status of the response, or None if the response is not HTTP.

    This reads until the headers of the final response end, so that the server can finish writing them.
    All that was read is appended to `chunks`. The connection's timeout applies to all reads together.
    """
    received, deadline = b"", monotonic() + (connection.gettimeout() or RESPONSE_TIMEOUT)
    while len(received) < MAX_HEAD_BYTES:
        if (remaining := deadline - monotonic()) <= 0:
            raise TimeoutError
        connection.settimeout(remaining)
        data = connection.recv(READ_SIZE)
        if not data and not received:
            raise ConnectionError("the server closed the connection without a response")
        received += data
        if chunks is not None:
            chunks.append(data)
        *heads, rest = received.replace(b"\r", b"").split(b"\n\n")
        for status in map(_status_of, heads):
            if status is None or status >= PASSING.start:  # skips interim responses, such as Early Hints
                return status
        is_other_protocol = b"\n" in rest and _status_of(rest) is None
        if not data or is_other_protocol:
            return _status_of(rest)
    return None


def _status_of(head: bytes) -> int | None:
    match head.split(maxsplit=2):
        case [version, code, *_] if version.startswith(b"HTTP/") and len(code) == 3 and code.isdigit():
            return int(code)
    return None
