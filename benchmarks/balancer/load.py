"""An open-loop load generator that records every request.

Requests start on a fixed schedule, however long the responses take. Each request uses a new connection and
is never repeated. All times are Unix times, because they are compared with the times of Docker's events.
"""

import os
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import cycle, takewhile

import trio

from benchmarks.balancer.report import LATENESS, Sample
from lb.demo.http import END_OF_HEAD, HttpError, parse_response_head
from tests.e2e.containers.engine import Address, Container
from tests.support.waiting import eventually

REQUEST_TIMEOUT = 5.0
"""Seconds after which a client gives up."""
POLL_INTERVAL = 0.05
"""Seconds between polls of the recorded requests. It does not limit the precision of any figure."""
POST_BODY = "order=1"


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
    """One request and its outcome so far.

    `lateness` is the number of seconds by which the generator missed its schedule. When the exchange has
    ended, either `server` names the container that responded with 200, or `failure` gives the reason.
    """

    request: Request
    sent: float
    lateness: float
    connected: float | None = None
    ended: float | None = None
    server: str = ""
    failure: str = ""


class Load:
    """The requests that a running generator has sent, in order."""

    def __init__(self) -> None:
        self.exchanges: list[Exchange] = []

    def sent_since(self, since: float) -> Iterator[Exchange]:
        """Yield the requests that were sent after `since`, newest first."""
        return takewhile(lambda each: each.sent > since, reversed(self.exchanges))

    def wait_until_serving(self, containers: Iterable[Container]) -> None:
        """Wait until each of the containers has responded to a request that is sent from now on."""
        since, names = time.time(), {container.id for container in containers}

        def missing() -> set[str]:
            return names - {each.server for each in self.sent_since(since)}

        eventually(lambda: not missing(), what=lambda: f"{missing()} get requests", interval=POLL_INTERVAL)

    def wait_for_responses(self, sent_before: float) -> None:
        """Wait until all requests that were sent before the time `sent_before` have ended."""
        pending = [each for each in self.exchanges if each.ended is None and each.sent < sent_before]
        eventually(lambda: all(each.ended for each in pending), what="requests end", interval=POLL_INTERVAL)


def lateness(contender: str, exchanges: Iterable[Exchange], part: str) -> Sample:
    """Return the longest time by which the generator missed its schedule for one of the `exchanges`."""
    return Sample(LATENESS, contender, max((each.lateness for each in exchanges), default=0.0), part)


@contextmanager
def open_loop(address: Address, rate: float, requests: Sequence[Request] = (Request(),)) -> Iterator[Load]:
    """Send `rate` requests per second from another thread, cycling through `requests`.

    Requests that are in flight at the end of the block are abandoned.
    """
    load, stopped = Load(), threading.Event()

    async def send() -> None:
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number, request in enumerate(cycle(requests)):
                await trio.sleep_until(due := began + number / rate)
                if stopped.is_set():
                    break
                load.exchanges.append(exchange := Exchange(request, time.time(), trio.current_time() - due))
                nursery.start_soon(_perform, address, exchange)
            nursery.cancel_scope.cancel()

    thread = threading.Thread(target=trio.run, args=(send,), daemon=True)
    thread.start()
    try:
        yield load
    finally:
        stopped.set()
        thread.join()


async def _perform(address: Address, exchange: Exchange) -> None:
    """Send the request of `exchange`, and record the outcome in it."""
    server = ""
    try:
        with trio.fail_after(REQUEST_TIMEOUT), trio.socket.socket() as connection:
            await connection.connect(address)
            exchange.connected = time.time()
            stream = trio.SocketStream(connection)
            await stream.send_all(exchange.request.encode())
            server = _server_of(b"".join([chunk async for chunk in stream]))
    except trio.TooSlowError:
        exchange.failure = "timed out"
    except trio.BrokenResourceError:
        exchange.failure = "connection lost"
    except OSError as error:
        exchange.failure = os.strerror(error.errno or 0).lower()  # Trio's own text includes the address
    except HttpError as error:
        exchange.failure = str(error)
    exchange.ended = time.time()
    exchange.server = server  # last, so that another thread never sees a server without `ended`


def _server_of(response: bytes) -> str:
    """Return the name of the container that sent `response`. Raise HttpError unless it is a complete 200."""
    head, separator, body = response.partition(END_OF_HEAD)
    if not separator:
        raise HttpError("no response")
    parsed = parse_response_head(head)
    if parsed.status != 200:
        raise HttpError(f"status {parsed.status}")
    if len(body) < parsed.length:
        raise HttpError("incomplete response")
    return parsed.server
