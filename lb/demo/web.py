"""The demo's application: a small web server that responds with its own name.

The server supports keep-alive. On SIGTERM it stops accepting connections, finishes the responses in progress
and closes idle connections. Run it with ``python -m lb.demo.web --bind 127.0.0.1:8001 --name web-1``.
"""

import signal
from functools import partial

import click
import h11
import trio

STOP_TIMEOUT = 2.0
_CHUNK = 8192


class WebServer:
    """Responds to every request with the server's name after `delay` seconds."""

    def __init__(self, name: str, delay: float = 0.0) -> None:
        self.served = 0
        self._name = name
        self._delay = delay
        self._stopping = False
        self._idle: set[trio.CancelScope] = set()

    async def run(
        self, host: str, port: int, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until `stop` is called, then finish the requests in progress.

        The port is passed to `task_status.started` as soon as the server listens.

        Raises:
            OSError: the address cannot be bound.
        """
        listeners = await trio.open_tcp_listeners(port, host=host)
        async with trio.open_nursery() as handlers:
            accept = partial(trio.serve_listeners, self._handle, listeners, handler_nursery=handlers)
            async with trio.open_nursery() as accepting:
                await accepting.start(accept)
                self._accepting = accepting.cancel_scope
                task_status.started(listeners[0].socket.getsockname()[1])
            handlers.cancel_scope.deadline = trio.current_time() + STOP_TIMEOUT

    def stop(self) -> None:
        """Stop accepting connections and close idle ones, so that `run` returns."""
        self._stopping = True
        self._accepting.cancel()
        for scope in self._idle:
            scope.cancel()

    async def _handle(self, stream: trio.SocketStream) -> None:
        http = h11.Connection(h11.SERVER)
        try:
            async with stream:
                while not self._stopping:
                    request = await self._next_request(stream, http)
                    if request is None:
                        return
                    if self._delay:
                        await trio.sleep(self._delay)
                    self.served += 1
                    await stream.send_all(self._encode_response(request, http))
                    if http.our_state is h11.MUST_CLOSE:
                        return
        except (trio.BrokenResourceError, h11.ProtocolError):
            pass  # a client may disconnect at any time, or send an invalid request

    async def _next_request(self, stream: trio.SocketStream, http: h11.Connection) -> h11.Request | None:
        """Return the next request's head, or None if the connection ends. Request bodies are discarded."""
        while not isinstance(event := http.next_event(), h11.ConnectionClosed):
            if isinstance(event, h11.Request):
                return event
            if isinstance(event, h11.EndOfMessage):
                http.start_next_cycle()
            elif event is h11.NEED_DATA:
                http.receive_data(await self._receive(stream))
        return None

    def _encode_response(self, request: h11.Request, http: h11.Connection) -> bytes:
        name = self._name.encode()
        body = name + b"\n"
        headers = [
            (b"Content-Type", b"text/plain"),
            (b"Content-Length", b"%d" % len(body)),
            (b"X-Served-By", name),
        ]
        if self._stopping:
            headers.append((b"Connection", b"close"))
        encoded = http.send(h11.Response(status_code=200, reason="OK", headers=headers))
        if request.method != b"HEAD":
            encoded += http.send(h11.Data(body))
        return encoded + http.send(h11.EndOfMessage())

    async def _receive(self, stream: trio.SocketStream) -> bytes:
        """Wait for data from the client. This is the only wait that `stop` interrupts."""
        with trio.CancelScope() as idle:
            self._idle.add(idle)
            try:
                return bytes(await stream.receive_some(_CHUNK))
            finally:
                self._idle.discard(idle)
        return b""


async def serve_until_signal(name: str, host: str, port: int, delay: float) -> None:
    """Run one server until SIGTERM or SIGINT."""
    server = WebServer(name, delay)
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            await nursery.start(partial(server.run, host, port))
            async for _ in signals:
                server.stop()
                return


@click.command()
@click.option("--bind", required=True, metavar="HOST:PORT", help="Address to listen on.")
@click.option("--name", required=True, help="Name to respond with.")
@click.option(
    "--delay", default=0.0, type=click.FloatRange(0.0), help="Seconds to wait before each response."
)
def main(bind: str, name: str, delay: float) -> None:
    """Run a small web server until it receives SIGTERM or SIGINT."""
    host, _, port = bind.rpartition(":")
    if not port.isdecimal():
        raise click.UsageError(f"--bind {bind!r} is not HOST:PORT")
    reason: BaseException | None = None
    try:
        trio.run(serve_until_signal, name, host, int(port), delay)
    except* OSError as group:
        reason = group.exceptions[0]  # raising SystemExit here would wrap it in an exception group
    if reason is not None:
        raise SystemExit(f"cannot listen on {bind}: {reason}")


if __name__ == "__main__":
    main()
