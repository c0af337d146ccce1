"""Measures an outage as the longest time between two responses, using a new connection per request."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import trio

from lb.demo.http import HttpError
from lb.demo.load import ClientConnection, LoadTarget
from tests.e2e.containers.engine import Address

REQUEST_TIMEOUT = 2.0
"""The request timeout in seconds. A connection to an address without a container is never refused."""


class Outage:
    """The measurements of `measure_outage` so far. `longest` is in seconds."""

    def __init__(self) -> None:
        self.sent = self.failed = 0
        self.longest = 0.0
        self.answered_at = time.monotonic()

    def answer(self) -> None:
        now = time.monotonic()
        self.longest = max(self.longest, now - self.answered_at)
        self.answered_at = now


async def _ask(address: Address, outage: Outage) -> None:
    outage.sent += 1
    outage.failed += 1
    connection = ClientConnection(LoadTarget(*address))
    with (
        suppress(OSError, trio.BrokenResourceError, trio.TooSlowError, HttpError),
        trio.fail_after(REQUEST_TIMEOUT),
    ):
        status, _, _ = await connection.get(closes=True)
        if status == 200:
            outage.failed -= 1
            outage.answer()
    connection.close()


@contextmanager
def idle_clients(address: Address, count: int = 5) -> Iterator[None]:
    """Keep connections open after their response, as browsers do."""
    with ExitStack() as stack:
        for _ in range(count):
            connection = stack.enter_context(socket.create_connection(address, REQUEST_TIMEOUT))
            connection.sendall(b"GET / HTTP/1.1\r\nHost: site\r\n\r\n")
            assert connection.recv(12) == b"HTTP/1.1 200"
        yield


@contextmanager
def measure_outage(address: Address, rate: float = 50.0) -> Iterator[Outage]:
    """Send `rate` requests per second to `address` until the end of the block."""
    outage, ended = Outage(), threading.Event()

    async def run() -> None:
        async with trio.open_nursery() as nursery:
            while not ended.is_set():
                nursery.start_soon(_ask, address, outage)
                await trio.sleep(1 / rate)

    thread = threading.Thread(target=trio.run, args=(run,), daemon=True)
    thread.start()
    try:
        yield outage
    finally:
        ended.set()
        thread.join(3 * REQUEST_TIMEOUT)
