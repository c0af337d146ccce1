"""The traffic of the availability tests: HTTP/1.1, HTTP/2, gRPC, pooled TCP connections and WebSockets."""

from __future__ import annotations

import ssl
import time
from collections import defaultdict

import trio
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, Request, TextMessage

from tests.e2e.availability.http2 import Http2, UnprocessedError
from tests.support.load import (
    CHUNK,
    HOST_NAME,
    HTTP_PORT,
    HTTPS_PORT,
    Exchange,
    Http,
    Load,
    LostError,
    Traffic,
    is_closed_by_peer,
)

RPC_PORT, LINES_PORT = 8081, 8082
SLOW_SHARE = 0.1
"""The share of requests that ask for a delay, so that a request is always in progress."""
UPLOAD_TIME = 3.2
HTTP2_CONNECTIONS = 3
OPEN_WEB_SOCKETS = 4


def _path(load: Load) -> str:
    return "/0.3" if load.random.random() < SLOW_SHARE else "/"


async def _receive(stream: trio.abc.Stream) -> bytes:
    if not (chunk := await stream.receive_some(CHUNK)):
        raise LostError("closed")
    return bytes(chunk)


class Multiplexed:
    """Sends HTTP/2 requests over a few connections: with TLS as a browser does, and without as gRPC does."""

    def __init__(self, method: str, port: int) -> None:
        self._method, self._port = method, port
        self._connections: dict[int, Http2] = {}
        self._opened: dict[int, float] = {}
        self._opening: defaultdict[int, trio.Lock] = defaultdict(trio.Lock)
        self._tls = None
        if port == HTTPS_PORT:
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE
            self._tls.set_alpn_protocols(["h2"])

    async def __call__(self, load: Load, exchange: Exchange) -> None:
        scheme = "https" if self._tls else "http"
        headers = [(":method", self._method), (":path", _path(load)), (":scheme", scheme)]
        headers.append((":authority", HOST_NAME))
        if self._port == RPC_PORT:
            headers += [("content-type", "application/grpc"), ("te", "trailers")]
        answer = None
        while answer is None:
            connection = await self._connection(load, exchange)
            try:
                answer = await connection.ask(headers, b"\0" * 5 if self._method == "POST" else b"")
            except UnprocessedError:
                continue
        exchange.server = answer.headers.get("server", "")
        if answer.headers.get(":status") != "200":
            raise LostError(answer.headers.get(":status", "no status"))
        if self._port == RPC_PORT and answer.trailers.get("grpc-status") != "0":
            raise LostError(f"grpc-status {(answer.headers | answer.trailers).get('grpc-status')}")

    async def _connection(self, load: Load, exchange: Exchange) -> Http2:
        slot = load.random.randrange(HTTP2_CONNECTIONS)
        async with self._opening[slot]:
            if slot not in self._connections or self._connections[slot].is_full:
                self._opened[slot] = time.time()
                stream = await load.connect(exchange, self._port, self._tls)
                if isinstance(stream, trio.SSLStream):
                    await stream.do_handshake()
                self._connections[slot] = await load.background.start(Http2(stream).run)
            exchange.connected = self._opened[slot]
            return self._connections[slot]


class Lines:
    """Sends lines on pooled TCP connections that stay on one server, like database connections."""

    def __init__(self) -> None:
        self._idle: list[tuple[str, trio.abc.Stream]] = []

    async def __call__(self, load: Load, exchange: Exchange) -> None:
        self._idle = [(server, stream) for server, stream in self._idle if not is_closed_by_peer(stream)]
        if self._idle:
            exchange.server, stream = self._idle.pop(0)
        else:
            stream = await load.connect(exchange, LINES_PORT)
        await stream.send_all(f"ask {_path(load)}\n".encode())
        while not exchange.body.endswith(b"\n"):
            exchange.body += await _receive(stream)
        exchange.server = exchange.body.decode().strip()
        self._idle.append((exchange.server, stream))


class WebSockets:
    """Keeps a few WebSockets open, replaces the oldest, and sends messages on them in turn."""

    def __init__(self) -> None:
        self._idle: list[tuple[str, float, trio.abc.Stream, WSConnection]] = []

    async def open(self, load: Load, exchange: Exchange) -> None:
        stream, socket = await load.connect(exchange, HTTP_PORT), WSConnection(ConnectionType.CLIENT)
        await stream.send_all(socket.send(Request(host=HOST_NAME, target="/")))
        if not isinstance(event := await self._next_event(stream, socket), AcceptConnection):
            raise LostError(str(event.status_code))
        exchange.connected = exchange.sent
        await self._ask(exchange, stream, socket)
        if len(self._idle) > OPEN_WEB_SOCKETS:
            load.close(self._idle.pop(0)[2])

    async def send_message(self, load: Load, exchange: Exchange) -> None:
        if not self._idle:
            await self.open(load, exchange)
            return
        exchange.server, exchange.connected, stream, socket = self._idle.pop(0)
        await self._ask(exchange, stream, socket)

    async def _ask(self, exchange: Exchange, stream: trio.abc.Stream, socket: WSConnection) -> None:
        await stream.send_all(socket.send(TextMessage(data="who")))
        if not isinstance(event := await self._next_event(stream, socket), TextMessage):
            raise LostError("closed")
        exchange.server = event.data
        self._idle.append((exchange.server, exchange.connected, stream, socket))

    async def _next_event(self, stream: trio.abc.Stream, socket: WSConnection):
        while (event := next(socket.events(), None)) is None:
            socket.receive_data(await _receive(stream))
        return event


def web_traffic() -> list[Traffic]:
    """Return the short requests of the backend `web`."""
    pooled = {"keep_alive": True, "slow_share": SLOW_SHARE}
    return [
        Traffic("GET", 25, Http(**pooled)),
        Traffic("POST", 15, Http("POST", **pooled)),
        Traffic("GET, closing", 15, Http(slow_share=SLOW_SHARE)),
        Traffic("GET over HTTP/2", 15, Multiplexed("GET", HTTPS_PORT)),
        Traffic("POST over HTTP/2", 5, Multiplexed("POST", HTTPS_PORT)),
        Traffic("upload", 0.7, Http("POST", upload_seconds=UPLOAD_TIME)),
    ]


def all_traffic() -> list[Traffic]:
    """Return about 100 requests per second of all kinds."""
    sockets = WebSockets()
    return [
        *web_traffic(),
        Traffic("gRPC", 15, Multiplexed("POST", RPC_PORT)),
        Traffic("TCP", 10, Lines()),
        Traffic("web socket, opened", 1, sockets.open),
        Traffic("web socket, message", 8, sockets.send_message),
    ]
