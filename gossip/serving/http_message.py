"""The request and response types that HTTP route handlers use."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from http import HTTPStatus

import msgspec
from msgspec import Struct
from msgspec.structs import asdict

from gossip.serving.batches import collect_in_batches

JSON = "application/json"
BINARY = "application/octet-stream"


class Request(Struct, frozen=True):
    """An HTTP request.

    `path` excludes the query string, `query` is undecoded, and header names are lower case.
    """

    method: str
    path: str
    query: str = ""
    body: bytes = b""
    headers: Mapping[str, str] = {}
    is_public: bool = False
    """Whether the client's address is outside the private networks."""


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


async def encode_json(value: object, separators: tuple[str, str] = (", ", ": ")) -> bytes:
    """Encode `value` as `json.dumps` does, without blocking the event loop if a field is a long list.

    `value`, its fields and their items may be structs, in which `separators` do not apply.
    """
    return "".join(await collect_in_batches(_json_parts(value, separators))).encode()


async def as_long_json(value: object) -> Response:
    """Do what `as_json` does, for an object with long lists."""
    return Response(await encode_json(value) + b"\n")


def _json_parts(value: object, separators: tuple[str, str]) -> Iterator[str]:
    encoder = json.JSONEncoder(separators=separators, default=msgspec.to_builtins)
    comma, colon = separators

    def encode(part: object) -> str:
        # msgspec is ten times as fast. But a name that is not ASCII needs the standard library's escapes.
        if isinstance(part, Struct):
            with suppress(UnicodeError):
                return msgspec.json.encode(part).decode("ascii")
        return encoder.encode(part)

    if isinstance(value, Struct):
        value = asdict(value)
    if not isinstance(value, dict):
        yield encode(value)
        return
    yield "{"
    for position, (key, field) in enumerate(value.items()):
        yield f"{comma if position else ''}{encode(str(key))}{colon}"
        if isinstance(field, list | tuple):
            yield "["
            yield from ((comma if index else "") + encode(item) for index, item in enumerate(field))
            yield "]"
        else:
            yield encode(field)
    yield "}"


def error_response(status: HTTPStatus, reason: str) -> Response:
    """Return an error response with the body ``{"error": reason}``."""
    return as_json({"error": reason}, status)
