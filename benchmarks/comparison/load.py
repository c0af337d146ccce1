"""An open-loop load generator that records every request.

Requests start on a fixed schedule, however long the responses take. Each request uses a new connection and
is never repeated. All times are Unix times.
"""

import os
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import cycle

import h11
import trio

from tests.support.waiting import eventually

REQUEST_TIMEOUT = 5.0
"""Seconds after which a client gives up."""
POLL_INTERVAL = 0.05
"""Seconds between polls of the recorded requests. It does not limit the precision of any figure."""
POST_BODY = "order=1"

Address = tuple[str, int]


@dataclass(frozen=True)
class Request:
    """The method and the path of a request."""

    method: str = "GET"
    path: str = "/"

    def encode(self, http: h11.Connection) -> bytes:
        """Return the bytes that send the request on the connection `http`."""
        body = POST_BODY.encode() if self.method == "POST" else b""
        headers = [("Host", "app.test"), ("Connection", "close")]
        if body:
            headers.append(("Content-Length", str(len(body))))
        head = h11.Request(method=self.method, target=self.path, headers=headers)
        return http.send(head) + http.send(h11.Data(body)) + http.send(h11.EndOfMessage())


@dataclass
class Exchange:
    """One request and its outcome so far. `failure` is the reason why the request has failed, or ""."""

    request: Request
    sent: float
    ended: float | None = None
    failure: str = ""


class Load:
    """The requests that a running generator has sent, in order."""

    def __init__(self) -> None:
        self.exchanges: list[Exchange] = []

    def wait_for_responses(self, sent_before: float) -> None:
        """Wait until all requests that were sent before the time `sent_before` have ended."""
        pending = [each for each in self.exchanges if each.ended is None and each.sent < sent_before]
        eventually(lambda: all(each.ended for each in pending), what="requests end", interval=POLL_INTERVAL)


@contextmanager
def open_loop(
    address: Address,
    rate: float,
    requests: Sequence[Request] = (Request(),),
    timeout: float = REQUEST_TIMEOUT,
) -> Iterator[Load]:
    """Send `rate` requests per second from another thread, cycling through `requests`.

    Requests that are in flight at the end of the block are abandoned.
    """
    load, stopped = Load(), threading.Event()

    async def send() -> None:
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number, request in enumerate(cycle(requests)):
                await trio.sleep_until(began + number / rate)
                if stopped.is_set():
                    break
                load.exchanges.append(exchange := Exchange(request, time.time()))
                nursery.start_soon(_perform, address, exchange, timeout)
            nursery.cancel_scope.cancel()

    thread = threading.Thread(target=trio.run, args=(send,), daemon=True)
    thread.start()
    try:
        yield load
    finally:
        stopped.set()
        thread.join()


async def _perform(address: Address, exchange: Exchange, seconds: float) -> None:
    """Send the request of `exchange`, and record the outcome in it. Give up after `seconds`."""
    try:
        with trio.fail_after(seconds), trio.socket.socket() as connection:
            await connection.connect(address)
            stream = trio.SocketStream(connection)
            http = h11.Connection(h11.CLIENT)
            await stream.send_all(exchange.request.encode(http))
            exchange.failure = _parse_failure(http, b"".join([chunk async for chunk in stream]))
    except trio.TooSlowError:
        exchange.failure = "timed out"
    except trio.BrokenResourceError:
        exchange.failure = "connection lost"
    except OSError as error:
        exchange.failure = os.strerror(error.errno or 0).lower()  # Trio's own text includes the address
    exchange.ended = time.time()


def _parse_failure(http: h11.Connection, response: bytes) -> str:
    """Return why `response` is not a complete 200, or "" if it is."""
    http.receive_data(response)
    http.receive_data(b"")
    has_head = False
    try:
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                has_head = True
                if event.status_code != 200:
                    return f"status {event.status_code}"
    except h11.RemoteProtocolError:
        return "incomplete response" if has_head else "no response"
    return ""
