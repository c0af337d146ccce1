"""The subset of HTTP/1.1 that the demo needs: requests without a body, responses with a Content-Length.

This module does no I/O. The parser rejects everything else, because the load generator must notice errors.
"""

from msgspec import Struct

END_OF_HEAD = b"\r\n\r\n"
MAX_HEAD_BYTES = 8192
MAX_BODY_BYTES = 65536


class HttpError(Exception):
    """The peer sent something other than the expected subset of HTTP."""


class ResponseHead(Struct, frozen=True):
    """The status and the relevant headers of a response."""

    status: int
    length: int
    closes: bool  # whether the server closes the connection after this response
    server: str  # the server's name, or "" if HAProxy generated the response


def make_request(host: str, method: str = "GET", path: str = "/", *, closes: bool) -> bytes:
    """Return a request without a body; `closes` asks the server to close the connection."""
    connection = "Connection: close\r\n" if closes else ""
    return f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n{connection}\r\n".encode()


def make_response(body: bytes, server: str, *, closes: bool) -> bytes:
    """Return a complete response with status 200."""
    connection = "Connection: close\r\n" if closes else ""
    head = (
        f"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\n"
        f"X-Served-By: {server}\r\n{connection}\r\n"
    )
    return head.encode() + body


def parse_response_head(head: bytes) -> ResponseHead:
    """Parse the head of a response, given without the terminating empty line.

    Raises:
        HttpError: the status line or the Content-Length is invalid.
    """
    first, *lines = head.decode("latin-1").split("\r\n")
    fields = first.split(" ", 2)
    if len(fields) < 2 or not fields[0].startswith("HTTP/1.") or not fields[1].isdecimal():
        raise HttpError(f"not an HTTP response: {first[:40]!r}")
    headers = {key.lower(): value.strip() for key, _, value in (line.partition(":") for line in lines)}
    length = headers.get("content-length", "0")
    if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
        raise HttpError(f"unusable content length {length[:40]!r}")
    closes = headers.get("connection", "").lower() == "close"
    return ResponseHead(int(fields[1]), int(length), closes, headers.get("x-served-by", ""))
