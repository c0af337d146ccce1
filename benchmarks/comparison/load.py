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

import trio

from lb.demo.http import END_OF_HEAD, HttpError, parse_response_head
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

    def encode(self) -> bytes:
        """Return the request as HTTP/1.1."""
        body = POST_BODY if self.method == "POST" else ""
        length = f"Content-Length: {len(body)}\r\n" if body else ""
        head = f"{self.method} {self.path} HTTP/1.1\r\nHost: app.test\r\nConnection: close\r\n{length}"
        return f"{head}\r\n{body}".encode()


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
            await stream.send_all(exchange.request.encode())
            _check_response(b"".join([chunk async for chunk in stream]))
    except trio.TooSlowError:
        exchange.failure = "timed out"
    except trio.BrokenResourceError:
        exchange.failure = "connection lost"
    except OSError as error:
        exchange.failure = os.strerror(error.errno or 0).lower()  # Trio's own text includes the address
    except HttpError as error:
        exchange.failure = str(error)
    exchange.ended = time.time()


def _check_response(response: bytes) -> None:
    """Raise HttpError unless `response` is a complete 200."""
    head, separator, body = response.partition(END_OF_HEAD)
    if not separator:
        raise HttpError("no response")
    parsed = parse_response_head(head)
    if parsed.status != 200:
        raise HttpError(f"status {parsed.status}")
    if len(body) < parsed.length:
        raise HttpError("incomplete response")
