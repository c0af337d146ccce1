"""The request and response types that HTTP route handlers use."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from http import HTTPStatus

from msgspec import Struct

JSON = "application/json"
BINARY = "application/octet-stream"
TEXT = "text/plain; charset=utf-8"


class Request(Struct, frozen=True):
    """An HTTP request.

    `path` excludes the query string, `query` is undecoded, and header names are lower case.
    """

    method: str
    path: str
    query: str = ""
    body: bytes = b""
    headers: Mapping[str, str] = {}


class Response(Struct, frozen=True):
    """An HTTP response. If `more` is set, its chunks are streamed after `body` until either side stops."""

    body: bytes
    status: HTTPStatus = HTTPStatus.OK
    content_type: str = JSON
    headers: tuple[tuple[str, str], ...] = ()
    more: AsyncGenerator[bytes, None] | None = None


Handler = Callable[[Request], Awaitable[Response]]
Routes = dict[tuple[str, str], Handler]
"""Handlers by method and path, such as ``{("GET", "/v1/status"): show_status}``.

A path that ends in a slash also matches every path below it that has no route of its own.
"""


def as_json(value: object, status: HTTPStatus = HTTPStatus.OK) -> Response:
    """Return `value` as a JSON response."""
    return Response(json.dumps(value).encode() + b"\n", status)


def error_response(status: HTTPStatus, reason: str) -> Response:
    """Return an error response with the body ``{"error": reason}``."""
    return as_json({"error": reason}, status)
