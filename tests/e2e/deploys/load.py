"""Clients with sticky cookies, which send requests at a fixed rate without waiting for responses."""

from __future__ import annotations

import asyncio
import re
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

PORT = 8080
COOKIE = "SERVER"
RATE = 100
CLIENTS = 50
PERMANENT_CLIENTS = 10
"""Clients that never drop their cookie. The others do, so that a server that returns gets new sessions."""
NEW_SESSION_SHARE = 0.2
POST_SHARE = 0.25
SLOW_SHARE, SLOW_SECONDS = 0.1, 0.5
TIMEOUT = 15.0


@dataclass(frozen=True)
class Response:
    """The result of one request. `status` is the HTTP status, or the name of the error if there is none."""

    sent: float
    balancer: str
    method: str
    status: str
    host: str = ""
    cookie: str = ""


async def request(balancer: str, method: str, seconds: float, cookie: str) -> Response:
    """Send a request that keeps the application busy for `seconds`, on a new connection."""
    sent, body = time.time(), "item=1" if method == "POST" else ""
    text = f"{method} /?{seconds} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n"
    text += f"Cookie: {COOKIE}={cookie}\r\n" if cookie else ""
    try:
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await asyncio.open_connection(balancer, PORT)
            try:
                writer.write(f"{text}Content-Length: {len(body)}\r\n\r\n{body}".encode())
                head, _, host = (await reader.read()).decode().partition("\r\n\r\n")
            finally:
                writer.close()
    except OSError as error:
        return Response(sent, balancer, method, type(error).__name__, cookie=cookie)
    if not host:
        return Response(sent, balancer, method, "closed", cookie=cookie)
    given = re.search(rf"(?i)set-cookie: {COOKIE}=([^;\r]+)", head)
    return Response(sent, balancer, method, head.split()[1], host, given[1] if given else cookie)


class Load:
    """Sends requests from a thread while its `with` block runs. The block ends when all have finished."""

    def __init__(self, balancers: Sequence[str]) -> None:
        self.responses: list[Response] = []
        self._balancers = balancers
        self._random = Random()
        self._cookies = [""] * CLIENTS
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()))

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._stopped.set()
        self._thread.join()

    @property
    def failures(self) -> list[Response]:
        return [response for response in self.responses if response.status != "200"]

    def send_slow_post(self, balancer: str, cookie: str, seconds: float) -> None:
        """Send an additional request that stays in flight for `seconds`."""

        async def send() -> None:
            self.responses.append(await request(balancer, "POST", seconds, cookie))

        self._loop.call_soon_threadsafe(lambda: self._tasks.create_task(send()))

    async def _run(self) -> None:
        self._loop, due = asyncio.get_running_loop(), time.monotonic()
        async with asyncio.TaskGroup() as self._tasks:
            while not self._stopped.is_set():
                while due <= time.monotonic():  # more than once if a busy machine has delayed this loop
                    self._tasks.create_task(self._send(self._random.randrange(CLIENTS)))
                    due += 1 / RATE
                await asyncio.sleep(due - time.monotonic())

    async def _send(self, client: int) -> None:
        is_new = client >= PERMANENT_CLIENTS and self._random.random() < NEW_SESSION_SHARE
        response = await request(
            self._random.choice(self._balancers),
            "POST" if self._random.random() < POST_SHARE else "GET",
            SLOW_SECONDS if self._random.random() < SLOW_SHARE else 0,
            "" if is_new else self._cookies[client],
        )
        self._cookies[client] = response.cookie
        self.responses.append(response)
