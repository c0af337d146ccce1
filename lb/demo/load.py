"""A strict load generator: every request that does not get a 200 response counts as failed.

The generator never retries, and it reuses keep-alive connections without checking that they are still open.
Naive clients behave the same way, and lose requests when a load balancer closes their connections.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

import h11
import trio
from msgspec import Struct

from gossip.errors import os_reason

REQUEST_TIMEOUT = 10.0
MAX_IN_FLIGHT = 500
"""Further requests count as failed. Without a limit, a hung server would cause unlimited tasks."""
MAX_IDLE = 50
_CHUNK = 16384


class LoadTarget(Struct, frozen=True):
    """The destination of the requests."""

    host: str
    port: int
    method: str = "GET"
    path: str = "/"


class Tally:
    """The results of all requests so far. `slowest` is in seconds, and `failures` is keyed by reason."""

    def __init__(self) -> None:
        self.sent = 0
        self.answered = 0
        self.slowest = 0.0
        self.failures: Counter[str] = Counter()
        self.by_server: Counter[str] = Counter()

    @property
    def failed(self) -> int:
        """The number of requests that did not get a 200 response."""
        return sum(self.failures.values())


class ClientConnection:
    """A connection to the load balancer. The first request opens it."""

    def __init__(self, target: LoadTarget) -> None:
        self._target = target
        self._stream: trio.SocketStream | None = None

    async def get(self, *, closes: bool) -> tuple[int, str, bool]:
        """Send one request. Return the status, the server's name and whether the connection is reusable.

        Raises:
            OSError, trio.BrokenResourceError, h11.RemoteProtocolError: no complete response arrived.
        """
        if self._stream is None:
            self._stream = await trio.open_tcp_stream(self._target.host, self._target.port)
        target = self._target
        headers = [("Host", target.host), ("Content-Length", "0")]
        if closes:
            headers.append(("Connection", "close"))
        http = h11.Connection(h11.CLIENT)
        request = h11.Request(method=target.method, target=target.path, headers=headers)
        await self._stream.send_all(http.send(request) + http.send(h11.EndOfMessage()))
        response = await _receive_response(self._stream, http)
        server = dict(response.headers).get(b"x-served-by", b"")  # absent from HAProxy's own responses
        return response.status_code, server.decode("latin-1"), http.their_state is h11.DONE

    def close(self) -> None:
        """Close the connection if it is open."""
        if self._stream is not None:
            self._stream.socket.close()
            self._stream = None


async def _receive_response(stream: trio.SocketStream, http: h11.Connection) -> h11.Response:
    """Read a complete response and return its head. The body is discarded."""
    while not isinstance(response := await _next_event(stream, http), h11.Response):
        pass  # an informational response, such as 103
    while http.their_state is h11.SEND_BODY:
        await _next_event(stream, http)
    return response


async def _next_event(stream: trio.SocketStream, http: h11.Connection) -> object:
    try:
        while (event := http.next_event()) is h11.NEED_DATA:
            http.receive_data(await stream.receive_some(_CHUNK))
    except h11.RemoteProtocolError as error:
        # h11's messages quote the received data, so they would give each failure its own key in the tally.
        _, is_closed = http.trailing_data
        reason = "connection closed before the response was complete" if is_closed else "invalid response"
        raise h11.RemoteProtocolError(reason) from error
    return event


class Load:
    """Sends requests to one target and counts the results in `tally`."""

    def __init__(self, target: LoadTarget) -> None:
        self.tally = Tally()
        self._target = target
        self._stopped = trio.Event()
        self._idle: list[ClientConnection] = []
        self._in_flight = 0

    def stop(self) -> None:
        """Stop sending new requests. Requests in progress are allowed to finish."""
        self._stopped.set()

    async def run_client(self, *, keep_alive: bool, think: Callable[[], float] | None = None) -> None:
        """Run one closed-loop client: send a request, await the response, sleep `think()` seconds, repeat."""
        connection = ClientConnection(self._target)
        try:
            while not self._stopped.is_set():
                if not await self._request(connection, closes=not keep_alive):
                    connection.close()
                if think is not None:
                    with trio.move_on_after(think()):
                        await self._stopped.wait()
        finally:
            connection.close()

    async def run_open_loop(self, rate: float, fresh_share: float, rng: Random) -> None:
        """Send `rate` requests per second, regardless of how long the responses take.

        The fraction `fresh_share` of the requests opens a new connection. The rest reuse keep-alive
        connections.
        """
        due = trio.current_time()
        try:
            async with trio.open_nursery() as nursery:
                while not await self._stopped_before(due):
                    due += 1.0 / rate
                    if self._in_flight < MAX_IN_FLIGHT:
                        nursery.start_soon(self._one_request, rng.random() < fresh_share)
                    else:
                        self.tally.sent += 1
                        self.tally.failures["too many in flight"] += 1
        finally:
            for connection in self._idle:
                connection.close()
            self._idle.clear()

    async def _stopped_before(self, due: float) -> bool:
        """Wait until `due` on Trio's clock or until `stop` is called. Return whether the load was stopped."""
        with trio.move_on_at(due):
            await self._stopped.wait()
        return self._stopped.is_set()

    async def _one_request(self, fresh: bool) -> None:
        # Reuse connections in FIFO order. With a stack, the oldest connection would stay idle until the load
        # balancer closes it.
        connection = self._idle.pop(0) if self._idle and not fresh else ClientConnection(self._target)
        reusable = False
        try:
            reusable = await self._request(connection, closes=fresh)
        finally:
            if reusable and len(self._idle) < MAX_IDLE:
                self._idle.append(connection)
            else:
                connection.close()

    async def _request(self, connection: ClientConnection, *, closes: bool) -> bool:
        """Send one request and count the result; return whether the connection can be used again."""
        tally = self.tally
        tally.sent += 1
        self._in_flight += 1
        start = trio.current_time()
        try:
            with trio.fail_after(REQUEST_TIMEOUT):
                status, server, reusable = await connection.get(closes=closes)
        except (OSError, trio.BrokenResourceError, trio.TooSlowError, h11.RemoteProtocolError) as error:
            tally.failures[_reason(error)] += 1
            return False
        finally:
            self._in_flight -= 1
        tally.slowest = max(tally.slowest, trio.current_time() - start)
        if status == 200:
            tally.answered += 1
            tally.by_server[server] += 1
        else:
            tally.failures[f"status {status}"] += 1
        return reusable


def _reason(error: Exception) -> str:
    if isinstance(error, OSError):
        return os_reason(error)
    if isinstance(error, h11.RemoteProtocolError):
        return str(error)
    return "timed out" if isinstance(error, trio.TooSlowError) else "connection lost"
