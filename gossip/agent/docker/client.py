"""A read-only client of the Docker Engine API 1.41 on a Unix socket. Podman serves the same API.

Each request uses its own connection, because the event stream occupies one for days.
"""

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from http import HTTPStatus
from typing import NamedTuple, TypeVar
from urllib.parse import quote

import h11
import msgspec
import trio

from gossip.agent.docker.models import (
    SERVICE_LABEL,
    ContainerNetwork,
    Details,
    ErrorBody,
    Event,
    Summary,
    Version,
)
from gossip.errors import os_reason
from gossip.text.host_port import parse_port

PREFERRED_API = (1, 41)
"""The API version to use if the engine supports it. Otherwise the closest supported version is used."""
TIMEOUT = 10.0
"""Seconds that a response may take. The event stream may be idle for any length of time."""
MAX_HEADER_BYTES = 16 * 1024
MAX_BODY_BYTES = 16 * 1024 * 1024
"""Largest response body; enough for a list of thousands of containers."""
MAX_EVENT_BYTES = 1024 * 1024
"""Largest event. An event includes all labels of its container."""
MAX_MESSAGE_LENGTH = 200
"""Characters of an engine's error message that are logged."""
CHUNK_BYTES = 64 * 1024
EVENT_FILTER = {
    "type": ["container", "network"],
    "event": [
        *("start", "pause", "unpause", "kill", "die", "stop", "destroy", "health_status"),
        *("died", "remove"),  # Podman's names for "die" and "destroy"
        *("connect", "disconnect"),
    ],
}
"""The events to subscribe to. Without a filter, Docker sends three events for every health check."""

T = TypeVar("T")


class EngineError(Exception):
    """A request to the engine failed, or its response is invalid. The text is the reason for the log."""


class EngineRejectedError(EngineError):
    """The engine, or a proxy in front of it, responded with the HTTP error `status`."""

    def __init__(self, reason: str, status: int) -> None:
        super().__init__(reason)
        self.status = status


class EngineInfo(NamedTuple):
    """The negotiated API version, and which engine serves it."""

    api: str
    is_podman: bool


class EngineClient:
    """A client of the engine that listens at `path`. All methods raise `EngineError`."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._prefix = ""

    async def negotiate(self) -> EngineInfo:
        """Choose the API version for all further requests."""
        self._prefix = ""
        version = await self._get("/version", Version)
        if version is None:
            raise EngineError("GET /version returned 404: this is not the socket of Docker or Podman")
        newest, oldest = _parse_version(version.newest), _parse_version(version.oldest or "1.0")
        api = ".".join(map(str, max(oldest, min(newest, PREFERRED_API))))
        self._prefix = f"/v{api}"
        return EngineInfo(api, version.is_podman)

    async def list_containers(self) -> list[Summary]:
        """Return the running and paused containers that have the label ``gossip.service``."""
        filters = _filters({"label": [SERVICE_LABEL], "status": ["running", "paused"]})
        return await self._get(f"/containers/json?{filters}", list[Summary]) or []

    async def inspect(self, container: str) -> Details | None:
        """Return the details of the container with this ID or name, or None if it does not exist."""
        return await self._get(f"/containers/{quote(container, safe='')}/json", Details)

    async def network_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a network; none if it does not exist or a proxy forbids the request."""
        try:
            network = await self._get(f"/networks/{quote(name, safe='')}", ContainerNetwork)
        except EngineRejectedError as error:
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                raise
            return {}
        return (network and network.labels) or {}

    async def events(self) -> "EngineEvents":
        """Subscribe to the events from now on."""
        since = f"{time.time():.6f}"  # the engine sends its response header before it subscribes the client
        return EngineEvents(await self._open(f"/events?since={since}&{_filters(EVENT_FILTER)}"))

    async def _get(self, target: str, model: type[T]) -> T | None:
        """Return the decoded response to a request, or None for status 404."""
        with _timeout():
            async with await self._open(target) as response:
                body = await response.read_body()
        return None if response.status == HTTPStatus.NOT_FOUND else _decode(body, model)

    async def _open(self, target: str) -> "_Response":
        """Send a request, and return the response as soon as its header has arrived."""
        with _timeout(), _translate_errors():
            response = _Response(await trio.open_unix_socket(self.path))
            try:
                await response.request(f"{self._prefix}{target}")
            except BaseException:
                await trio.aclose_forcefully(response)
                raise
        return response


class _Response(trio.abc.AsyncResource):
    """One HTTP exchange and its connection."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEADER_BYTES)
        self.status = 0

    async def request(self, target: str) -> None:
        """Send a GET request and read the response header.

        Raises:
            EngineRejectedError: the status is neither 200 nor 404.
        """
        request = h11.Request(
            method="GET", target=target, headers=[("Host", "docker"), ("Connection", "close")]
        )
        await self._stream.send_all(self._http.send(request) + self._http.send(h11.EndOfMessage()))
        while not isinstance(header := await self._next_event(), h11.Response):
            pass
        self.status = header.status_code
        if self.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            message = _error_message(self.status, await self.read_body())
            raise EngineRejectedError(
                f"the Docker daemon rejected GET {target.partition('?')[0]}: {message}", self.status
            )

    async def read_chunk(self) -> bytes:
        """Return the next bytes of the body, or b"" at its end."""
        with _translate_errors():
            while not isinstance(event := await self._next_event(), h11.EndOfMessage):
                if isinstance(event, h11.Data) and event.data:
                    return bytes(event.data)
        return b""

    async def read_body(self) -> bytes:
        """Return the whole body."""
        body = bytearray()
        while chunk := await self.read_chunk():
            body += chunk
            if len(body) > MAX_BODY_BYTES:
                raise EngineError(f"the response is longer than {MAX_BODY_BYTES} bytes")
        return bytes(body)

    async def _next_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            data = await self._stream.receive_some(CHUNK_BYTES)
            self._http.receive_data(data)
            if not data:
                return self._event_at_eof()
        return event

    def _event_at_eof(self) -> object:
        """Return the last h11 event. Closing the connection is a valid end for a body without a length."""
        try:
            return self._http.next_event()
        except h11.RemoteProtocolError:
            raise EngineError("the Docker daemon closed the connection") from None

    async def aclose(self) -> None:
        """Close the connection."""
        await self._stream.aclose()


class EngineEvents(trio.abc.AsyncResource):
    """The engine's events, one JSON object per line."""

    def __init__(self, response: _Response) -> None:
        self._response = response
        self._partial_line = b""

    async def aclose(self) -> None:
        """Close the connection."""
        await self._response.aclose()

    async def next_batch(self) -> Sequence[Event]:
        """Wait for events, and return all that have arrived together.

        Raises:
            EngineError: the stream has ended or is invalid.
        """
        while True:
            chunk = await self._response.read_chunk()
            if not chunk:
                raise EngineError("the Docker daemon closed the event stream")
            *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
            if len(self._partial_line) > MAX_EVENT_BYTES:
                raise EngineError(f"an event is longer than {MAX_EVENT_BYTES} bytes")
            if events := [_decode(line, Event) for line in lines if line.strip()]:
                return events


@contextmanager
def _timeout() -> Iterator[None]:
    try:
        with trio.fail_after(TIMEOUT):
            yield
    except trio.TooSlowError:
        raise EngineError(f"no response within {TIMEOUT:g} s") from None


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Turn connection and protocol errors into `EngineError`."""
    try:
        yield
    except PermissionError:
        raise EngineError(
            "permission denied: add the agent's user to the socket's group. Under systemd, run "
            "'systemctl edit gossip-agent', add the lines [Service] and SupplementaryGroups=docker, "
            "and restart the agent"
        ) from None
    except OSError as error:
        raise EngineError(os_reason(error)) from None
    except trio.BrokenResourceError:
        raise EngineError("the connection was lost") from None
    except h11.RemoteProtocolError as error:
        raise EngineError(f"the response is not HTTP: {error}") from None


def _decode(data: bytes, model: type[T]) -> T:
    try:
        return msgspec.json.decode(data, type=model)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise EngineError(f"invalid response: {error}") from None


def _error_message(status: int, body: bytes) -> str:
    """Return the message in an error response, or its status if the body is not JSON, as from a proxy."""
    try:
        return _decode(body, ErrorBody).message[:MAX_MESSAGE_LENGTH]
    except EngineError:
        return f"status {status}"


def _filters(filters: Mapping[str, Sequence[str]]) -> str:
    return f"filters={quote(json.dumps(filters))}"


def _parse_version(version: str) -> tuple[int, int]:
    """Return the major and minor number of an API version."""
    major_text, _, minor_text = version.partition(".")
    major, minor = parse_port(major_text), parse_port(minor_text)
    if major is None or minor is None:
        raise EngineError(f"invalid API version {version[:20]!r}")
    return major, minor
