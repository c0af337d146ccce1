"""A small HTTP/1.1 server, on a Unix socket for commands, and on TCP for reading.

Other parts of the agent register routes: a method and a path. A client can harm only its own connection:
sizes, times and numbers are limited, and a newcomer takes the place of the client that has waited longest.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from gossip.agent.http.message import Handler, Request, Response, Routes, refusal
from gossip.agent.ipc.listener import RpcListener, serve_clients
from gossip.agent.log.rate_limit import Complaints
from gossip.agent.node.connection_limits import ConnectionLimits, ConnectionSlot

if TYPE_CHECKING:
    import h11

MAX_CONNECTIONS = 16
"""Clients of the control socket at once; any more are closed at once."""
MAX_HEAD_BYTES = 16 * 1024
"""Longest request line with all headers."""
MAX_BODY_BYTES = 64 * 1024
"""Longest body of a request."""
READ_TIMEOUT = 10.0
"""Seconds that a request may take to arrive, from its first byte. Between requests a client may be silent."""
ANSWER_TIMEOUT = 60.0
"""Seconds that a handler may take."""
WRITE_TIMEOUT = 60.0
"""Seconds that a client may take to read an answer, or one part of an endless one."""
CHUNK_BYTES = 64 * 1024
HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
)
"""What no browser may do with any answer."""

log = logging.getLogger("gossip.agent")


class _RefusedError(Exception):
    """The request is not even examined; the connection ends with the answer."""

    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class HttpServer:
    """Serves all clients of one listener.

    `places` decides who may stay; `refuse` may turn away a request before its handler sees it.
    """

    def __init__(
        self,
        listener: RpcListener,
        routes: Routes,
        places: ConnectionLimits | None = None,
        refuse: Callable[[Request], Response | None] = lambda _: None,
    ) -> None:
        self._may_evict = places is not None
        self.places = ConnectionLimits(MAX_CONNECTIONS, MAX_CONNECTIONS) if places is None else places
        self._listener = listener
        self.routes = routes
        self._refuse = refuse
        self._complaints = Complaints()

    async def run(self) -> None:
        """Accept clients until cancelled, then close the listener."""
        await serve_clients(self._listener, self.places, self._serve, self._complain)

    async def _serve(self, stream: trio.SocketStream, place: ConnectionSlot) -> None:
        def wait(*, begins: bool) -> None:
            """Note that the client is silent between requests, or that a request has begun."""
            place.since = trio.current_time() if begins or self._may_evict else None

        try:
            async with stream:
                await _Conversation(stream, partial(self._answer, place), wait).run()
        except trio.BrokenResourceError:
            pass  # the client is gone, possibly in the middle of an answer
        except trio.TooSlowError:
            self._complain("a client was too slow")

    async def _answer(self, place: ConnectionSlot, request: Request) -> Response:
        if self._may_evict:
            place.since = trio.current_time()  # a client that asks has not been waiting
        response = await self._answer_admitted(request)
        place.standing = response.more is not None  # one that reads on and on is worth more than a silent one
        return response

    async def _answer_admitted(self, request: Request) -> Response:
        if (refused := self._refuse(request)) is not None:
            return refused
        handlers = self._handlers(request.path)
        if not handlers:
            return refusal(HTTPStatus.NOT_FOUND, f"there is no {request.path}")
        handler = handlers.get("GET" if request.method == "HEAD" else request.method)
        if handler is None:
            refused = refusal(HTTPStatus.METHOD_NOT_ALLOWED, f"{request.path} has no {request.method}")
            return replace(refused, headers=(("Allow", ", ".join(handlers)),))
        with trio.move_on_after(ANSWER_TIMEOUT):
            return await handler(request)
        return refusal(HTTPStatus.GATEWAY_TIMEOUT, f"not finished within {ANSWER_TIMEOUT:g} s")

    def _handlers(self, path: str) -> dict[str, Handler]:
        """Return the handlers of a path by method, else those of the folder that it is in."""
        own = {method: handler for (method, place), handler in self.routes.items() if place == path}
        folder = path[: path.rfind("/") + 1]
        return own or ({} if folder in ("/", path) else self._handlers(folder))

    def _complain(self, reason: str) -> None:
        if (held := self._complaints.admit(reason, trio.current_time())) is not None:
            log.error("control request failed", extra={"reason": reason, "withheld": held})


class _Conversation:
    """One client: its requests, one after the other.

    If a handler raises, the client gets a 500 if an answer is still possible; the exception then propagates
    to the code that serves the connection. `wait` is told when the client's silence begins and ends.
    """

    def __init__(self, stream: trio.SocketStream, answer: Handler, wait: Callable[..., None]) -> None:
        import h11  # most agents never get a request

        self._h11 = h11
        self._stream = stream
        self._answer = answer
        self._wait = wait
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._is_head = False  # the current request wants only the head of the answer

    async def run(self) -> None:
        """Answer requests until the client leaves or breaks the rules."""
        while True:
            await self._await_request()
            try:
                with trio.fail_after(READ_TIMEOUT):
                    request = await self._read()
            except _RefusedError as error:
                await self._write(refusal(error.status, str(error)), closing=True)
                return
            if request is None:
                return
            try:
                response = await self._answer(request)
            except Exception:
                reason = "internal error: see the agent's log"
                await self._write(refusal(HTTPStatus.INTERNAL_SERVER_ERROR, reason), closing=True)
                raise
            await self._write(response)
            if self._http.our_state is not self._h11.DONE or self._http.their_state is not self._h11.DONE:
                return
            self._http.start_next_cycle()

    async def _await_request(self) -> None:
        """Wait for the first bytes of the next request; a monitoring system asks every minute or so."""
        if not self._http.trailing_data[0]:
            self._wait(begins=True)
            self._http.receive_data(await self._stream.receive_some(CHUNK_BYTES))
        self._wait(begins=False)

    async def _read(self) -> Request | None:
        """Return the next request, None at the end."""
        self._is_head = False
        head = await self._next_event()
        if not isinstance(head, self._h11.Request):
            return None
        self._is_head = head.method == b"HEAD"
        body = b""
        while isinstance(event := await self._next_event(), self._h11.Data):
            body += event.data
            if len(body) > MAX_BODY_BYTES:
                raise _RefusedError(
                    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
                    f"the body exceeds the limit of {MAX_BODY_BYTES} bytes",
                )
        path, _, query = head.target.decode("ascii", "replace").partition("?")
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in head.headers}
        return Request(head.method.decode("ascii", "replace"), path, query, body, headers)

    async def _next_event(self) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        while True:
            try:
                event = self._http.next_event()
            except self._h11.RemoteProtocolError as error:
                status = HTTPStatus(error.error_status_hint)
                raise _RefusedError(status, f"not a request: {error}") from None
            if event is not self._h11.NEED_DATA:
                return event
            if self._http.they_are_waiting_for_100_continue:
                await self._send(self._h11.InformationalResponse(status_code=100, headers=[]))
            self._http.receive_data(await self._stream.receive_some(CHUNK_BYTES))

    async def _write(self, response: Response, *, closing: bool = False) -> None:
        headers = [("Content-Type", response.content_type), *HEADERS, *response.headers]
        if response.more is None:
            headers.append(("Content-Length", str(len(response.body))))
        if closing:
            headers.append(("Connection", "close"))
        if self._http.our_state not in (self._h11.IDLE, self._h11.SEND_RESPONSE):
            return  # an answer is no longer possible
        with trio.fail_after(WRITE_TIMEOUT):
            await self._send(
                self._h11.Response(
                    status_code=response.status, reason=response.status.phrase, headers=headers
                )
            )
            if not self._is_head:
                await self._send(self._h11.Data(data=response.body))
        if response.more is not None and not self._is_head:
            async with aclosing(response.more) as parts:
                async for part in parts:
                    with trio.fail_after(WRITE_TIMEOUT):
                        await self._send(self._h11.Data(data=part))
        with trio.fail_after(WRITE_TIMEOUT):
            await self._send(self._h11.EndOfMessage())

    async def _send(self, event: h11.Event) -> None:
        data = self._http.send(event)
        if data:
            await self._stream.send_all(data)
