"""The two applications of each host, which gunicorn serves. They wait instead of using CPU time.

A request's path ends with ``/SECONDS/DICE``: how long it takes, and a random number below 1. A file in the
working directory switches a fault on.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

ERRORS, OVERLOAD, SLOW = "errors", "overload", "slow"
"""The names of the files."""
ERROR_SHARE = 0.5
OVERLOAD_DELAY = 0.65
"""With this many more seconds for each page, the usual requests need 130% of the threads."""
SLOW_FACTOR = 20
HEALTH_PATH = "/healthz"
HOST_HEADER = b"x-served-by"
CHUNK, CHUNK_INTERVAL = b"x" * 1000, 0.5

Message = dict[str, Any]
Send = Callable[[Message], Awaitable[None]]
Receive = Callable[[], Awaitable[Message]]


def pages(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    """Serve GETs and POSTs, with a thread for each request (WSGI)."""
    environ["wsgi.input"].read()
    status, seconds = _plan_response(environ["PATH_INFO"])
    time.sleep(seconds)
    start_response(f"{status} Done", [("Content-Length", "0")])
    return []


async def live(scope: Message, receive: Receive, send: Send) -> None:
    """Serve sessions, WebSockets and downloads (ASGI)."""
    if scope["type"] == "websocket":
        await _echo(receive, send)
        return
    status, seconds = _plan_response(scope["path"])
    if "/download/" in scope["path"]:
        chunks = round(seconds / CHUNK_INTERVAL)
    else:
        chunks = 0
        await asyncio.sleep(seconds)
    headers = [(b"content-length", b"%d" % (chunks * len(CHUNK))), (HOST_HEADER, Path.cwd().name.encode())]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    for _ in range(chunks):
        await asyncio.sleep(CHUNK_INTERVAL)
        await send({"type": "http.response.body", "body": CHUNK, "more_body": True})
    await send({"type": "http.response.body"})


def _plan_response(path: str) -> tuple[int, float]:
    """Return the status of the response, and the seconds that it takes."""
    if path == HEALTH_PATH:
        return 200, 0.0
    seconds, dice = map(float, path.split("/")[-2:])
    if dice < ERROR_SHARE and Path(ERRORS).exists():
        return 500, 0.0
    if Path(OVERLOAD).exists():
        return 200, seconds + OVERLOAD_DELAY
    if Path(SLOW).exists():
        return 200, seconds * SLOW_FACTOR
    return 200, seconds


async def _echo(receive: Receive, send: Send) -> None:
    await receive()
    await send({"type": "websocket.accept"})
    while (message := await receive())["type"] == "websocket.receive":
        await send({"type": "websocket.send", "text": message["text"]})
