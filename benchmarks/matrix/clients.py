"""Sends a schedule's requests, each on a new connection, and records which of them fail.

The clients use asyncio, because Trio's import would be a large part of a site's CPU time.
"""

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from random import Random
from time import monotonic

import h11
from wsproto import ConnectionType, WSConnection, events

from benchmarks.matrix.app import HOST_HEADER
from benchmarks.matrix.results import Failure
from benchmarks.matrix.schedule import SESSIONS, Client, Request

TIMEOUT = 30.0
"""A client waits this many seconds longer than its request takes without a fault."""
RETRY_TIMEOUT, RETRY_DELAY, ATTEMPTS = 2.0, 0.2, 3
CHAT_INTERVAL = 2.0
"""Half of the WebSockets send a message at this interval. The others are idle until their last message."""
MAX_IN_FLIGHT = 1500
"""More than any schedule can have in flight. A request above this limit fails without being sent."""
LIVE = "/live"
"""The path that leads to the backend with the sticky cookie."""
TCP_PORT = 7000
"""The load balancer's port for the TCP service."""
BODY = b"x" * 2000
READ_SIZE = 65536


class RequestError(Exception):
    """A request has failed. The text says why."""


class Clients:
    """All clients of one address. The run's clock starts at `began`, which is a monotonic time."""

    def __init__(self, address: str, port: int, began: float) -> None:
        self._address, self._port, self._began = address, port, began
        self._cookies: dict[int, bytes] = {}
        self._hosts: dict[int, bytes] = {}  # by session: the host that its cookie names
        self.moved: set[int] = set()  # the sessions that have reached another host
        self._in_flight = 0
        self.sent: Counter[Client] = Counter()
        self.failures: list[Failure] = []
        self.lag = 0.0  # the most seconds by which a request started late

    async def run(self, requests: Iterable[Request]) -> None:
        """Start each request at its time, and wait until all have ended."""
        async with asyncio.TaskGroup() as tasks:
            for request in requests:
                if request.at > self._now():  # the requests of a burst start together
                    await asyncio.sleep(request.at - self._now())
                self.lag = max(self.lag, self._now() - request.at)
                tasks.create_task(self._record(request))

    def _now(self) -> float:
        return monotonic() - self._began

    async def _record(self, request: Request) -> None:
        self.sent[request.client] += 1
        self._in_flight += 1
        try:
            await self._perform(request)
        except RequestError as error:
            times = round(request.at, 2), round(self._now(), 2)
            self.failures.append(Failure(request.client, *times, str(error)))
        finally:
            self._in_flight -= 1

    async def _perform(self, request: Request) -> None:
        if self._in_flight > MAX_IN_FLIGHT:
            raise RequestError("too many requests in flight")
        dice = Random(request.seed)
        timeout = request.seconds + TIMEOUT
        match request.client:
            case Client.GET:
                await self._fetch("GET", _path(request, dice), timeout)
            case Client.POST:
                await self._fetch("POST", _path(request, dice), timeout)
            case Client.DOWNLOAD:
                await self._fetch("GET", f"{LIVE}/download{_path(request, dice)}", timeout)
            case Client.SESSION:
                await self._fetch("GET", LIVE + _path(request, dice), timeout, request.seed % SESSIONS)
            case Client.RETRYING:
                await self._retry(request, dice)
            case Client.WEBSOCKET:
                await self._chat(request, self._port, timeout)
            case Client.TCP:
                await self._chat(request, TCP_PORT, timeout)

    async def _retry(self, request: Request, dice: Random) -> None:
        for attempt in range(1, ATTEMPTS):
            with suppress(RequestError):
                await self._fetch("GET", _path(request, dice), RETRY_TIMEOUT)
                return
            await asyncio.sleep(attempt * RETRY_DELAY)
        await self._fetch("GET", _path(request, dice), RETRY_TIMEOUT)

    async def _fetch(self, method: str, path: str, seconds: float, session: int | None = None) -> None:
        """Send a request, and read the whole response within `seconds`. A `session` keeps its cookie."""
        body = BODY if method == "POST" else b""
        headers = [("Host", "shop"), ("Connection", "close"), ("Content-Length", str(len(body)))]
        home = self._hosts.get(session)
        if session in self._cookies:
            headers.append(("Cookie", self._cookies[session]))
        http = h11.Connection(h11.CLIENT)
        parts = h11.Request(method=method, target=path, headers=headers), h11.Data(body), h11.EndOfMessage()
        async with self._connect(self._port, seconds) as (reader, writer):
            writer.write(b"".join(map(http.send, parts)))
            response = await _next_event(http, reader)
            if response.status_code != 200:
                raise RequestError(f"status {response.status_code}")
            if session is not None:
                self._update_session(session, home, dict(response.headers))
            while not isinstance(await _next_event(http, reader), h11.EndOfMessage):
                pass

    def _update_session(self, session: int, home: bytes | None, headers: dict[bytes, bytes]) -> None:
        """Take the `headers` of a response. `home` is the host that the request's cookie named, if any."""
        if home not in (None, headers[HOST_HEADER]):
            self.moved.add(session)
        if cookie := headers.get(b"set-cookie"):
            self._cookies[session] = cookie.partition(b";")[0]
            self._hosts[session] = headers[HOST_HEADER]

    async def _chat(self, request: Request, port: int, seconds: float) -> None:
        """Keep a WebSocket open, and expect the echo of each message."""
        end = request.at + request.seconds
        interval = CHAT_INTERVAL if request.seed % 2 else request.seconds
        websocket = WSConnection(ConnectionType.CLIENT)
        async with self._connect(port, seconds) as (reader, writer):
            writer.write(websocket.send(events.Request(host="shop", target=LIVE)))
            await _expect(websocket, reader, events.AcceptConnection)
            while (remaining := end - self._now()) > 0:
                with suppress(TimeoutError):  # reading shows when an idle WebSocket is closed
                    async with asyncio.timeout(min(interval, remaining)):
                        await _expect(websocket, reader, events.TextMessage)
                writer.write(websocket.send(events.TextMessage("hello")))
                await _expect(websocket, reader, events.TextMessage)

    @asynccontextmanager
    async def _connect(
        self, port: int, seconds: float
    ) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Open a connection for at most `seconds`. Every failure in the block becomes a `RequestError`."""
        try:
            async with asyncio.timeout(seconds):
                reader, writer = await asyncio.open_connection(self._address, port)
                try:
                    yield reader, writer
                finally:
                    writer.close()
        except TimeoutError:
            raise RequestError("timeout") from None
        except OSError as error:
            raise RequestError(os.strerror(error.errno or 0).lower()) from None
        except h11.RemoteProtocolError:
            raise RequestError("closed") from None


def _path(request: Request, dice: Random) -> str:
    return f"/{request.seconds:.2f}/{dice.random():.3f}"


async def _next_event(http: h11.Connection, reader: asyncio.StreamReader) -> h11.Event:
    while (event := http.next_event()) is h11.NEED_DATA:
        http.receive_data(await reader.read(READ_SIZE))
    return event


async def _expect(websocket: WSConnection, reader: asyncio.StreamReader, kind: type[events.Event]) -> None:
    """Wait for the next event, and raise `RequestError` unless it is of this kind."""
    while (event := next(websocket.events(), None)) is None:
        data = await reader.read(READ_SIZE)
        if not data:
            raise RequestError("closed")
        websocket.receive_data(data)
    if isinstance(event, events.RejectConnection):
        raise RequestError(f"status {event.status_code}")
    if not isinstance(event, kind):
        raise RequestError("closed")
