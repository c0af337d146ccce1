"""A small HTTP/1.1 server, used for the control socket and for the read-only TCP listener.

Other components register routes by method and path. A misbehaving client affects only its own connection,
because sizes, durations and the number of clients are limited. At the connection limit, a new client evicts
the client that has been idle longest.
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

from gossip.serving.connection_limits import ConnectionLimits, ConnectionSlot
from gossip.serving.http_message import Handler, Request, Response, Routes, error_response
from gossip.serving.listener import RpcListener, is_public_client, serve_clients
from gossip.serving.log.rate_limit import LogRateLimiter

if TYPE_CHECKING:
    import h11

MAX_CONNECTIONS = 16
"""Maximum number of control socket clients."""
MAX_HEAD_BYTES = 16 * 1024
"""Maximum size of the request line and headers."""
MAX_BODY_BYTES = 64 * 1024
"""Maximum size of a request body."""
READ_TIMEOUT = 10.0
"""Seconds that a request may take to arrive, from its first byte. Idle time between requests is unlimited."""
ANSWER_TIMEOUT = 60.0
"""Seconds that a handler may take."""
WRITE_TIMEOUT = 60.0
"""Seconds that a client has to read a response, or one chunk of a streamed response."""
CHUNK_BYTES = 64 * 1024
HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
)
"""Added to every response, to stop browsers from caching, sniffing or sharing it across origins."""

log = logging.getLogger("gossip.agent")


class _RefusedError(Exception):
    """The request is rejected before routing. The connection is closed after the error response."""

    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class HttpServer:
    """Serves all clients of one listener.

    `places` limits the connections and chooses which one to evict. `refuse` can reject a request before its
    handler runs.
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
        self._log_limiter = LogRateLimiter()

    async def run(self) -> None:
        """Accept clients until cancelled, then close the listener."""
        await serve_clients(self._listener, self.places, self._serve, self._log_error)

    async def _serve(self, stream: trio.SocketStream, slot: ConnectionSlot) -> None:
        def wait(*, begins: bool) -> None:
            """Record that the client has become idle (`begins`), or has started a request."""
            slot.since = trio.current_time() if begins or self._may_evict else None

        try:
            async with stream:
                await _Connection(stream, partial(self._handle, slot), wait).run()
        except trio.BrokenResourceError:
            pass  # the client disconnected, possibly in the middle of a response
        except trio.TooSlowError:
            self._log_error("a client was too slow")

    async def _handle(self, slot: ConnectionSlot, request: Request) -> Response:
        if self._may_evict:
            slot.since = trio.current_time()  # a request resets the client's idle time
        response = await self._route(request)
        slot.standing = response.more is not None  # evict idle clients before streaming ones
        return response

    async def _route(self, request: Request) -> Response:
        if (refused := self._refuse(request)) is not None:
            return refused
        handlers = self._handlers(request.path)
        if not handlers:
            return error_response(HTTPStatus.NOT_FOUND, f"there is no {request.path}")
        handler = handlers.get("GET" if request.method == "HEAD" else request.method)
        if handler is None:
            refused = error_response(HTTPStatus.METHOD_NOT_ALLOWED, f"{request.path} has no {request.method}")
            return replace(refused, headers=(("Allow", ", ".join(handlers)),))
        with trio.move_on_after(ANSWER_TIMEOUT):
            return await handler(request)
        return error_response(HTTPStatus.GATEWAY_TIMEOUT, f"not finished within {ANSWER_TIMEOUT:g} s")

    def _handlers(self, path: str) -> dict[str, Handler]:
        """Return the handlers for `path` by method, falling back to those of its parent directory."""
        exact = {method: handler for (method, route), handler in self.routes.items() if route == path}
        parent = path[: path.rfind("/") + 1]
        return exact or ({} if parent in ("/", path) else self._handlers(parent))

    def _log_error(self, reason: str) -> None:
        if (held := self._log_limiter.admit(reason, trio.current_time())) is not None:
            log.error("control request failed", extra={"reason": reason, "withheld": held})


class _Connection:
    """Handles one client's requests in order.

    If a handler raises, the client gets a 500 response if that is still possible, and the exception then
    propagates to the caller. `wait` is called when the client becomes idle and when it becomes active again.
    """

    def __init__(self, stream: trio.SocketStream, handle: Handler, wait: Callable[..., None]) -> None:
        import h11  # most agents never get a request

        self._h11 = h11
        self._stream = stream
        self._handle = handle
        self._wait = wait
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD_BYTES)
        self._is_head = False  # True during a HEAD request

    async def run(self) -> None:
        """Handle requests until the client disconnects or violates the protocol."""
        while True:
            await self._await_request()
            try:
                with trio.fail_after(READ_TIMEOUT):
                    request = await self._read()
            except _RefusedError as error:
                await self._write(error_response(error.status, str(error)), closing=True)
                return
            if request is None:
                return
            try:
                response = await self._handle(request)
            except Exception:
                reason = "internal error: see the agent's log"
                await self._write(error_response(HTTPStatus.INTERNAL_SERVER_ERROR, reason), closing=True)
                raise
            await self._write(response)
            if self._http.our_state is not self._h11.DONE or self._http.their_state is not self._h11.DONE:
                return
            self._http.start_next_cycle()

    async def _await_request(self) -> None:
        """Wait without a timeout for the next request, because monitoring systems poll only once a minute."""
        if not self._http.trailing_data[0]:
            self._wait(begins=True)
            self._http.receive_data(await self._stream.receive_some(CHUNK_BYTES))
        self._wait(begins=False)

    async def _read(self) -> Request | None:
        """Return the next request, or None if the client has closed the connection."""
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
        method = head.method.decode("ascii", "replace")
        return Request(method, path, query, body, headers, is_public_client(self._stream))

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
            return  # it is too late to send a response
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
