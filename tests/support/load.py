"""The tests' load generator: clients that send at fixed rates, with a limit for the requests in flight.

The clients use all given load balancers, and try the next one if a connection is refused, as with several DNS
records. They never retry a request that a load balancer may have begun to process. A request that waits for
longer than `MAX_STALL` fails the test, even if it then succeeds.

Tests that run inside Trio and need only plain requests use the generator of the demo, `lb.demo.load`.
"""

from __future__ import annotations

import ssl
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from random import Random
from typing import NamedTuple, Self

import h11
import trio

from tests.support.waiting import eventually

HTTP_PORT, HTTPS_PORT = 8080, 8443
HOST_NAME = "shop.example.com"
REQUEST_TIMEOUT = 40.0
"""Seconds after which a client gives up. This is longer than any timeout of the load balancer."""
MAX_STALL = 15.0
"""Seconds that a request may take by default. A starved machine delays a request by a few seconds."""
MAX_CATCH_UP = 0.5
"""Seconds of requests that are sent at once after a stall of the machine. Older requests are left out."""
MIN_IN_FLIGHT = 10
"""The lowest default limit for the requests in flight."""
CHUNK = 65_536
USERS = 50
PERMANENT_USERS = 10
"""Users who never drop their cookies. The others do, so that a server that returns gets new sessions."""
NEW_SESSION_SHARE = 0.2


class LostError(Exception):
    """The request did not get a complete and successful response. The message gives the reason."""


class StallError(AssertionError):
    """A request has waited for longer than its test allows."""


@dataclass
class Exchange:
    """One request and its result. The times are those of `time.time`."""

    kind: str
    sent: float = field(default_factory=time.time)
    ended: float = 0.0
    balancer: str = ""
    connected: float = inf  # when its connection was opened, if other requests share the connection
    server: str = ""  # if a response named it
    body: bytes = b""
    location: str = ""  # of a redirect
    problem: str = ""  # an HTTP status other than 200, or what happened instead of a response

    @property
    def seconds(self) -> float:
        return self.ended - self.sent


class Traffic(NamedTuple):
    """One kind of request. `send` fills in the exchange, or raises `LostError` or an I/O error."""

    kind: str
    rate: float  # requests per second
    send: Callable[[Load, Exchange], Awaitable[None]]


class Http:
    """Sends HTTP/1.1 requests. A path such as ``/0.5`` asks the tests' applications for a delay."""

    def __init__(
        self,
        method: str = "GET",
        path: str = "/",
        *,
        host: str = HOST_NAME,
        port: int = HTTP_PORT,
        tls: ssl.SSLContext | None = None,
        keep_alive: bool = False,
        slow_share: float = 0.0,
        upload_seconds: float = 0.0,
        cookies: Mapping[str, str] | None = None,
    ) -> None:
        """Without `cookies`, each request comes from one of `USERS`, who keep the cookies that they get."""
        self._method, self._path, self._port, self._tls = method, path, port, tls
        self._keep_alive, self._slow_share, self._upload_seconds = keep_alive, slow_share, upload_seconds
        self._host, self._cookies = host, cookies
        self._idle: list[tuple[str, trio.abc.Stream]] = []

    async def __call__(self, load: Load, exchange: Exchange) -> None:
        stream = await self._connection(load, exchange)
        http = h11.Connection(h11.CLIENT)
        cookies = self.cookie_jar(load)
        path = "/0.5" if load.random.random() < self._slow_share else self._path
        try:
            await self._send(stream, http, path, cookies)
            status = await _receive(stream, http, exchange, cookies)
        finally:
            if http.states == {h11.CLIENT: h11.DONE, h11.SERVER: h11.DONE}:
                self._idle.append((exchange.balancer, stream))
            else:
                load.close(stream)
        if status != 200:
            raise LostError(str(status))

    def cookie_jar(self, load: Load) -> dict[str, str]:
        """Return the cookies for the next request. The response's cookies are stored in the result."""
        return load.next_users_cookies() if self._cookies is None else dict(self._cookies)

    def more_headers(self) -> list[tuple[str, str]]:
        return []

    async def _connection(self, load: Load, exchange: Exchange) -> trio.abc.Stream:
        while self._idle:
            exchange.balancer, stream = self._idle.pop(0)
            if not is_closed_by_peer(stream):
                return stream
            load.close(stream)
        return await load.connect(exchange, self._port, self._tls)

    async def _send(
        self, stream: trio.abc.Stream, http: h11.Connection, path: str, cookies: Mapping[str, str]
    ) -> None:
        chunks = [b"x" * 100] * (16 if self._upload_seconds else self._method == "POST")
        headers = [("host", self._host), ("content-length", str(100 * len(chunks))), *self.more_headers()]
        headers += [("cookie", f"{name}={value}") for name, value in cookies.items()]
        if not self._keep_alive:
            headers.append(("connection", "close"))
        await stream.send_all(http.send(h11.Request(method=self._method, target=path, headers=headers)))
        for chunk in chunks:
            await trio.sleep(self._upload_seconds / len(chunks))
            await stream.send_all(http.send(h11.Data(data=chunk)))
        http.send(h11.EndOfMessage())


async def _receive(
    stream: trio.abc.Stream, http: h11.Connection, exchange: Exchange, cookies: dict[str, str]
) -> int:
    status = 0
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            chunk = await stream.receive_some(CHUNK)
            if not chunk and not status:
                raise LostError("closed")
            http.receive_data(chunk)
        elif isinstance(event, h11.Data):
            exchange.body += event.data
        elif isinstance(event, h11.Response):
            status, headers = event.status_code, dict(event.headers)
            exchange.server = headers.get(b"x-server", headers.get(b"server", b"")).decode()
            exchange.location = headers.get(b"location", b"").decode()
            for cookie in (value for name, value in event.headers if name == b"set-cookie"):
                name, _, value = cookie.decode().partition(";")[0].partition("=")
                cookies[name] = value
    return status


def _socket_of(stream: trio.abc.Stream) -> trio.socket.SocketType:
    return getattr(stream, "transport_stream", stream).socket


def is_closed_by_peer(stream: trio.abc.Stream) -> bool:
    """Return whether an idle connection has been closed. Real clients check this before they reuse one."""
    return _socket_of(stream).is_readable()


def browsers(rate: float = 100, *, tls: ssl.SSLContext | None = None) -> list[Traffic]:
    """Return a site's usual traffic: a quarter is POSTs, and a tenth of the requests takes 0.5 s."""
    options = {"port": HTTPS_PORT if tls else HTTP_PORT, "tls": tls, "slow_share": 0.1}
    return [
        Traffic("GET", 0.75 * rate, Http("GET", **options)),
        Traffic("POST", 0.25 * rate, Http("POST", **options)),
    ]


class Load:
    """Sends requests from a thread while its `with` block runs. The block ends when all have finished."""

    def __init__(
        self,
        balancers: Sequence[str],
        traffic: Sequence[Traffic],
        timeout: float | None = None,
        max_in_flight: float | None = None,
        max_stall: float = MAX_STALL,
    ) -> None:
        """While `max_in_flight` requests are waiting, further requests are skipped and counted in `skipped`.

        The default limit is `MAX_CATCH_UP` seconds of traffic, so that the load does not overload a slow
        machine. A test of slow, hung or overloaded servers passes a `timeout`. The default limit then covers
        all requests that can wait for so long, and the clients never slow down.

        The end of the block raises `StallError` if a request took longer than `max_stall` seconds. A test
        that delays requests on purpose passes its own limit, or the timeout if clients may give up.
        """
        rate = sum(each.rate for each in traffic)
        self._max_in_flight = max_in_flight or max(MIN_IN_FLIGHT, rate * (MAX_CATCH_UP + (timeout or 0)))
        self._max_stall = max_stall
        self.skipped = 0
        self.exchanges: list[Exchange] = []
        self.random = Random(1)
        self._balancers, self._traffic, self._timeout = balancers, traffic, timeout or REQUEST_TIMEOUT
        self._cookies: list[dict[str, str]] = [{} for _ in range(USERS)]
        self._streams: set[trio.abc.Stream] = set()
        self._started, self._stopped = threading.Event(), trio.Event()
        self._thread = threading.Thread(target=trio.run, args=(self._run,), daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        self._started.wait()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_error: object) -> None:
        self._token.run_sync_soon(self._stopped.set)  # raises if a client has crashed
        self._thread.join()
        if error_type is None:
            self._check_stalls()

    def _check_stalls(self) -> None:
        if self._timeout <= self._max_stall:
            return  # a client gives up first, and its request counts as failed
        stalled = [exchange for exchange in self.exchanges if exchange.seconds > self._max_stall]
        if stalled:
            first = stalled[0]
            raise StallError(
                f"{len(stalled)} requests waited for more than {self._max_stall:g} s, and the slowest for "
                f"{self.slowest:.1f} s ({self}). The first was a {first.kind} to {first.balancer} at "
                f"{time.strftime('%T', time.gmtime(first.sent))} UTC. If that is intended, pass max_stall."
            )

    @property
    def failures(self) -> list[Exchange]:
        return [exchange for exchange in self.exchanges if exchange.problem]

    @property
    def problems(self) -> dict[str, int]:
        """The number of failed requests by problem."""
        return dict(Counter(exchange.problem for exchange in self.failures))

    @property
    def slowest(self) -> float:
        return max(exchange.seconds for exchange in self.exchanges)

    def __str__(self) -> str:
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        return f"{len(self.exchanges)} requests, {len(self.failures)} failed {self.problems}{skipped}"

    def wait_for(self, count: int) -> list[Exchange]:
        """Wait until `count` requests that are sent from now on have ended, and return them."""
        now, first = time.time(), len(self.exchanges)

        def later() -> list[Exchange]:
            return [exchange for exchange in self.exchanges[first:] if exchange.sent >= now]

        seconds = 60 + count / sum(traffic.rate for traffic in self._traffic)
        # Scanning thousands of exchanges again and again would slow down the clients' thread.
        eventually(lambda: len(self.exchanges) >= first + count, seconds, f"{count} more requests")
        eventually(lambda: len(later()) >= count, seconds, f"{count} more requests")
        return later()

    def send_once(self, kind: str, send: Http, balancer: str = "") -> None:
        """Send one additional request, to `balancer` if one is given."""
        exchange = Exchange(kind, balancer=balancer)
        self._token.run_sync_soon(self._requests.start_soon, self._exchange, send, exchange)

    def next_users_cookies(self) -> dict[str, str]:
        user = self.random.randrange(USERS)
        if user >= PERMANENT_USERS and self.random.random() < NEW_SESSION_SHARE:
            self._cookies[user].clear()
        return self._cookies[user]

    async def connect(
        self, exchange: Exchange, port: int, tls: ssl.SSLContext | None = None
    ) -> trio.abc.Stream:
        """Open a connection to a load balancer. It is closed by `close`, or when the load ends."""
        order = self.random.sample(self._balancers, len(self._balancers))
        *first, last = [exchange.balancer] if exchange.balancer else order
        for exchange.balancer in first:
            with suppress(OSError):
                return await self._open(exchange.balancer, port, tls)
        exchange.balancer = last
        return await self._open(last, port, tls)

    def close(self, stream: trio.abc.Stream) -> None:
        self._streams.discard(stream)
        _socket_of(stream).close()

    async def _open(self, address: str, port: int, tls: ssl.SSLContext | None) -> trio.abc.Stream:
        stream: trio.abc.Stream = await trio.open_tcp_stream(address, port)
        if tls is not None:
            stream = trio.SSLStream(stream, tls, server_hostname=HOST_NAME, https_compatible=True)
        self._streams.add(stream)
        return stream

    async def _run(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        async with trio.open_nursery() as self.background:  # for tasks that serve a connection
            async with trio.open_nursery() as self._requests:
                self._started.set()
                for traffic in self._traffic:
                    self._requests.start_soon(self._repeat, traffic)
            self.background.cancel_scope.cancel()
        for stream in list(self._streams):
            self.close(stream)

    async def _repeat(self, traffic: Traffic) -> None:
        due = trio.current_time()
        while not self._stopped.is_set():
            now = trio.current_time()
            due = max(due, now - MAX_CATCH_UP)
            while due <= now:  # more than once if a busy machine has delayed this loop
                due += 1 / traffic.rate
                if len(self._requests.child_tasks) - len(self._traffic) < self._max_in_flight:
                    self._requests.start_soon(self._exchange, traffic.send, Exchange(traffic.kind))
                else:
                    self.skipped += 1
            with trio.move_on_at(due):
                await self._stopped.wait()

    async def _exchange(self, send: Callable[[Load, Exchange], Awaitable[None]], exchange: Exchange) -> None:
        try:
            with trio.fail_after(self._timeout):
                await send(self, exchange)
        except LostError as error:
            exchange.problem = str(error)
        except (OSError, trio.BrokenResourceError, trio.TooSlowError, h11.RemoteProtocolError) as error:
            exchange.problem = type(error).__name__
        exchange.ended = time.time()
        self.exchanges.append(exchange)
