"""Clients that send about 100 requests per second of all kinds, and print a line for each failure.

Usage: ``python -m tests.e2e.availability.clients all|web SEED BALANCER…``

The clients use all given load balancers, and try the next one if a connection is refused. They never retry a
request that a load balancer may have started to process. On SIGTERM, they finish their requests and print the
totals as the last line.
"""

from __future__ import annotations

import signal
import ssl
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from random import Random

import h11
import msgspec
import trio
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, RejectConnection, Request, TextMessage

from tests.e2e.availability.http2 import CHUNK, Http2, LostError, UnprocessedError

HTTP, HTTPS, RPC, LINES = 8080, 8443, 8081, 8082
"""The ports on which a load balancer listens, by protocol."""
TIMEOUT = 40.0
"""Seconds after which a client gives up. This is longer than any timeout of the load balancer."""
MAX_WAITING = 10
"""The limit on concurrent requests of one kind. It reduces the load on a slow machine."""
RATES = {
    "GET": 25.0,
    "POST": 15.0,
    "GET, closing": 15.0,
    "GET over HTTP/2": 15.0,
    "POST over HTTP/2": 5.0,
    "gRPC": 15.0,
    "TCP": 10.0,
    "upload": 0.7,
}
WEB_RATES = {
    "GET": 30.0,
    "POST": 25.0,
    "GET, closing": 20.0,
    "GET over HTTP/2": 15.0,
    "POST over HTTP/2": 10.0,
    "upload": 0.3,
}
"""Requests per second by kind: for all clients, and for only the short-lived clients of backend `web`."""
HTTP2_CONNECTIONS = {HTTPS: 4, RPC: 3}
"""The number of HTTP/2 connections per port. Requests use them in turn."""
SOCKETS = 4
UPLOAD = (16, 0.2)
"""The number of chunks in an upload, and the seconds between two chunks."""

WRONG_SERVICE = "answered by the wrong service"
SERVES_ALL = "web-3"
"""The one server that runs every service, because scenarios move it between backends."""


class Failure(msgspec.Struct):
    """One request that failed. `start` and `end` are times of `time.monotonic`."""

    kind: str
    start: float
    end: float
    problem: str
    server: str = ""
    """The server that handled a long-lived connection, if a response identified it."""


class Tally(msgspec.Struct):
    """The number of requests of each kind, and the duration of the slowest request in seconds."""

    sent: dict[str, int]
    slowest: dict[str, float]


def tell(what: Failure | Tally) -> None:
    sys.stdout.write(msgspec.json.encode(what).decode() + "\n")
    sys.stdout.flush()


def check_service(server: str, service: str) -> None:
    """Raise `LostError` unless `server` runs `service`. A server's name begins with its service."""
    if not server.startswith((f"{service}-", SERVES_ALL)):
        raise LostError(f"{WRONG_SERVICE}: {server}")


class Pooled:
    """A pooled connection, which carries one request at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self.server = ""

    def is_stale(self) -> bool:
        """Return whether the peer has closed the connection. Real clients check this before reuse."""
        return self.stream.socket.is_readable()


class Clients:
    """All clients. Each kind of request is a method that raises `LostError` or an I/O error on failure."""

    def __init__(
        self, rates: Mapping[str, float], rng: Random, balancers: list[str], nursery: trio.Nursery
    ) -> None:
        self._rates = rates
        self._rng = rng
        self._balancers = balancers
        self._nursery = nursery
        self._idle: dict[int, list[Pooled]] = {HTTP: [], LINES: []}
        self._http2: dict[tuple[int, int], Http2] = {}
        self._opening: defaultdict[tuple[int, int], trio.Lock] = defaultdict(trio.Lock)
        self._tls = ssl.create_default_context()
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE
        self._tls.set_alpn_protocols(["h2"])
        self.stopped = trio.Event()
        self.sent: Counter[str] = Counter()
        self.slowest: Counter[str] = Counter()

    async def run(self) -> None:
        """Send requests until `stopped`."""
        requests = {
            "GET": partial(self._http1, "GET"),
            "POST": partial(self._http1, "POST", (b"x" * 100,)),
            "GET, closing": partial(self._http1, "GET", closes=True),
            "GET over HTTP/2": partial(self._ask_http2, HTTPS, "GET"),
            "POST over HTTP/2": partial(self._ask_http2, HTTPS, "POST"),
            "gRPC": partial(self._ask_http2, RPC, "POST"),
            "TCP": self._line,
            "upload": partial(self._http1, "POST", (b"x" * 1000,) * UPLOAD[0], UPLOAD[1]),
        }
        async with trio.open_nursery() as nursery:
            for kind in self._rates:
                nursery.start_soon(self._repeat, kind, requests[kind])
            for _ in range(SOCKETS if self._rates is RATES else 0):
                nursery.start_soon(self._keep_socket)

    async def _repeat(self, kind: str, ask: Callable[[], Awaitable[None]]) -> None:
        """Send requests of one kind at a fixed rate, regardless of how long the responses take."""
        due = trio.current_time() + self._rng.random() / self._rates[kind]
        async with trio.open_nursery() as nursery:
            while not self.stopped.is_set():
                with trio.move_on_at(due):
                    await self.stopped.wait()
                    return
                due = max(due + 1 / self._rates[kind], trio.current_time())
                if len(nursery.child_tasks) < MAX_WAITING:
                    nursery.start_soon(self._judge, kind, ask)

    async def _judge(
        self, kind: str, ask: Callable[[], Awaitable[None]], pooled: Pooled | None = None
    ) -> bool:
        self.sent[kind] += 1
        start = time.monotonic()
        try:
            with trio.fail_after(TIMEOUT):
                await ask()
        except (
            LostError,
            OSError,
            trio.BrokenResourceError,
            trio.TooSlowError,
            h11.RemoteProtocolError,
        ) as error:
            problem = (
                str(error) if isinstance(error, LostError) else f"{type(error).__name__} {error}".strip()
            )
            server = getattr(error, "server", "") or (pooled.server if pooled else "")
            tell(Failure(kind, start, time.monotonic(), problem, server))
            return False
        self.slowest[kind] = max(self.slowest[kind], time.monotonic() - start)
        return True

    def _path(self) -> str:
        """Return a request path. Some paths ask for a delay, so that a request is always in progress."""
        return f"/{self._rng.uniform(0.1, 0.5):.2f}" if self._rng.random() < 0.1 else "/"

    async def _connect(self, port: int) -> trio.SocketStream:
        first = self._rng.randrange(len(self._balancers))
        order = self._balancers[first:] + self._balancers[:first]
        for host in order[:-1]:
            try:
                return await trio.open_tcp_stream(host, port)
            except OSError:
                continue
        return await trio.open_tcp_stream(order[-1], port)

    async def _take(self, port: int) -> Pooled:
        idle = self._idle[port]
        while idle:
            pooled = idle.pop(0)
            if not pooled.is_stale():
                return pooled
            await trio.aclose_forcefully(pooled.stream)
        return Pooled(await self._connect(port))

    async def _http1(
        self, method: str, body: tuple[bytes, ...] = (), pause: float = 0.0, *, closes: bool = False
    ) -> None:
        pooled = Pooled(await self._connect(HTTP)) if closes else await self._take(HTTP)
        keeps = False
        try:
            http = h11.Connection(h11.CLIENT)
            headers = [("host", "site.example"), ("content-length", str(sum(map(len, body))))]
            if closes:
                headers.append(("connection", "close"))
            await pooled.stream.send_all(
                http.send(h11.Request(method=method, target=self._path(), headers=headers))
            )
            for chunk in body:
                await trio.sleep(pause)
                await pooled.stream.send_all(http.send(h11.Data(data=chunk)))
            http.send(h11.EndOfMessage())
            status, server = 0, ""
            while not isinstance(event := http.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    chunk = await pooled.stream.receive_some(CHUNK)
                    if not chunk:
                        raise LostError("connection closed instead of an answer")
                    http.receive_data(chunk)
                elif isinstance(event, h11.Response):
                    status, server = event.status_code, dict(event.headers).get(b"server", b"").decode()
            if status != 200:
                raise LostError(f"status {status}")
            check_service(server, "web")
            keeps = http.our_state is h11.DONE and http.their_state is h11.DONE
        finally:
            await self._put_back(HTTP, pooled, keeps)

    async def _put_back(self, port: int, pooled: Pooled, keeps: bool) -> None:
        if keeps:
            self._idle[port].append(pooled)
        else:
            pooled.stream.socket.close()

    async def _line(self) -> None:
        """Send a line on a pooled TCP connection that stays on one server, like a database connection."""
        pooled = await self._take(LINES)
        keeps, answer = False, b""
        try:
            await pooled.stream.send_all(f"ask {self._path()}\n".encode())
            while not answer.endswith(b"\n"):
                chunk = await pooled.stream.receive_some(CHUNK)
                if not chunk:
                    raise LostError("connection closed instead of an answer")
                answer += chunk
            check_service(answer.decode(), "db")
            pooled.server, keeps = answer.decode().strip(), True
        except (LostError, trio.BrokenResourceError) as error:
            error.server = pooled.server  # type: ignore[union-attr] # `_judge` reads it
            raise
        finally:
            await self._put_back(LINES, pooled, keeps)

    async def _http2_connection(self, port: int) -> Http2:
        place = port, self._rng.randrange(HTTP2_CONNECTIONS[port])
        async with self._opening[place]:
            current = self._http2.get(place)
            if current is None or current.is_full:
                stream: trio.abc.Stream = await self._connect(port)
                if port == HTTPS:
                    stream = trio.SSLStream(stream, self._tls, server_hostname="site.example")
                    await stream.do_handshake()
                current = self._http2[place] = await self._nursery.start(Http2(stream).run)
            return current

    async def _ask_http2(self, port: int, method: str) -> None:
        scheme = "https" if port == HTTPS else "http"
        headers = [
            (":method", method),
            (":path", self._path()),
            (":scheme", scheme),
            (":authority", "site.example"),
        ]
        if port == RPC:
            headers += [("content-type", "application/grpc"), ("te", "trailers")]
        body = b"\0\0\0\0\0" if method == "POST" else b""
        while True:
            connection = await self._http2_connection(port)
            try:
                answer = await connection.ask(headers, body)
            except UnprocessedError:
                continue
            if answer.headers.get(":status") != "200":
                raise LostError(f"status {answer.headers.get(':status')}")
            check_service(answer.headers["server"], "rpc" if port == RPC else "web")
            if port == RPC and answer.trailers.get("grpc-status") != "0":
                raise LostError(
                    f"grpc-status {answer.trailers.get('grpc-status') or answer.headers.get('grpc-status')}"
                )
            return

    async def _keep_socket(self) -> None:
        """Open one WebSocket after another, and send a message on it every half second."""
        while not self.stopped.is_set():
            socket = Socket(lambda: self._connect(HTTP))
            try:
                if not await self._judge("web socket, opened", socket.open):
                    await trio.sleep(0.1)
                    continue
                for _ in range(self._rng.randrange(4, 20)):
                    if not await self._judge("web socket, message", socket.ask, socket):
                        break
                    with trio.move_on_after(0.5):
                        await self.stopped.wait()
                        break
            finally:
                socket.close()


class Socket(Pooled):
    """One WebSocket connection."""

    def __init__(self, connect: Callable[[], Awaitable[trio.SocketStream]]) -> None:
        self._connect = connect
        self._socket = WSConnection(ConnectionType.CLIENT)
        self.stream: trio.SocketStream | None = None  # type: ignore[assignment]
        self.server = ""

    async def open(self) -> None:
        self.stream = await self._connect()
        await self.stream.send_all(self._socket.send(Request(host="site.example", target="/")))
        event = await self._next()
        if isinstance(event, RejectConnection):
            raise LostError(f"status {event.status_code}")
        assert isinstance(event, AcceptConnection), event
        await self.ask()

    async def ask(self) -> None:
        await self.stream.send_all(self._socket.send(TextMessage(data="who")))
        event = await self._next()
        if isinstance(event, CloseConnection):
            raise LostError("web socket closed")
        assert isinstance(event, TextMessage), event
        check_service(event.data, "web")
        self.server = event.data

    def close(self) -> None:
        if self.stream is not None:
            self.stream.socket.close()

    async def _next(self) -> object:
        while True:
            for event in self._socket.events():
                return event
            chunk = await self.stream.receive_some(CHUNK)
            if not chunk:
                raise LostError("connection closed")
            self._socket.receive_data(chunk)


async def main(who: str, seed: str, *balancers: str) -> None:
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with trio.open_nursery() as connections:
            rates = {"all": RATES, "web": WEB_RATES}[who]
            clients = Clients(rates, Random(seed), list(balancers), connections)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(clients.run)
                await anext(signals)
                clients.stopped.set()
            connections.cancel_scope.cancel()
    tell(Tally(dict(clients.sent), dict(clients.slowest)))


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
