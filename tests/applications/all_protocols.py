"""A web server for all client kinds: HTTP/1.1, WebSockets, HTTP/2 with trailers, and a line protocol.

Usage: ``python -P all_protocols.py NAME HOST PORT…``

The first bytes of a connection determine its protocol. A path such as ``/0.2`` delays the response by 0.2
seconds. On SIGTERM, the server finishes the requests in progress and closes all other connections.
"""

import signal
import sys
from contextlib import suppress
from functools import partial

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h11
import trio
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, Ping, Request, TextMessage

CHUNK = 65_536
STOP_TIMEOUT = 5.0
LINE = b"ask "
"""The prefix of a request in the line protocol. The response is the server's name."""


def delay_of(path: bytes) -> float:
    """Return the delay in seconds that a path requests. HAProxy's own requests use the path `*`."""
    return float(path.rpartition(b"/")[2].strip(b"*") or 0)


class Web:
    """All connections of one server."""

    def __init__(self, name: str) -> None:
        self._name = name.encode()
        self._is_stopping = False
        self._idle: set[trio.CancelScope] = set()

    async def run(self, host: str, ports: list[int]) -> None:
        listeners = [each for port in ports for each in await trio.open_tcp_listeners(port, host=host)]
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async with trio.open_nursery() as connections:
                async with trio.open_nursery() as accepting:
                    serve = partial(
                        trio.serve_listeners, self._handle, listeners, handler_nursery=connections
                    )
                    await accepting.start(serve)
                    print("listening", flush=True)  # noqa: T201 - whoever started it waits for this
                    await anext(signals)
                    accepting.cancel_scope.cancel()
                self._is_stopping = True
                for scope in self._idle:
                    scope.cancel()
                connections.cancel_scope.deadline = trio.current_time() + STOP_TIMEOUT

    async def _receive(self, stream: trio.SocketStream) -> bytes:
        """Wait for a new request or message. This is the only wait that a shutdown interrupts."""
        if self._is_stopping:
            return b""
        with trio.CancelScope() as idle:
            self._idle.add(idle)
            try:
                return bytes(await stream.receive_some(CHUNK))
            finally:
                self._idle.discard(idle)
        return b""

    async def _handle(self, stream: trio.SocketStream) -> None:
        try:
            async with stream:
                first = await self._receive(stream)
                if first.startswith(b"PRI "):
                    await Http2(self._name, stream).run(first, self._receive)
                elif first.startswith(LINE):
                    await self._answer_lines(stream, first)
                elif first:
                    await self._answer_http(stream, first)
        except (trio.BrokenResourceError, trio.ClosedResourceError, h11.RemoteProtocolError):
            pass  # the load balancer may disconnect at any time

    async def _answer_lines(self, stream: trio.SocketStream, received: bytes) -> None:
        while received:
            while not received.endswith(b"\n"):
                received += await stream.receive_some(CHUNK)
            await trio.sleep(delay_of(received.removeprefix(LINE).strip()))
            await stream.send_all(self._name + b"\n")
            received = await self._receive(stream)

    async def _answer_http(self, stream: trio.SocketStream, received: bytes) -> None:
        http = h11.Connection(h11.SERVER)
        while received:
            http.receive_data(received)
            path = b""
            while not isinstance(event := http.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    http.receive_data(await stream.receive_some(CHUNK))
                elif isinstance(event, h11.Request):
                    if any(key == b"upgrade" for key, _ in event.headers):
                        await self._answer_messages(stream, received)
                        return
                    path = event.target
                elif isinstance(event, h11.ConnectionClosed):
                    return
            await trio.sleep(delay_of(path))
            headers = [("content-length", "0"), ("server", self._name)]
            if self._is_stopping:
                headers.append(("connection", "close"))
            head = http.send(h11.Response(status_code=200, headers=headers)) or b""
            await stream.send_all(head + (http.send(h11.EndOfMessage()) or b""))
            if http.our_state is not h11.DONE or http.their_state is not h11.DONE:
                return
            http.start_next_cycle()
            received = await self._receive(stream)

    async def _answer_messages(self, stream: trio.SocketStream, received: bytes) -> None:
        """Respond to each WebSocket message with the server's name."""
        socket = WSConnection(ConnectionType.SERVER)
        while received:
            socket.receive_data(received)
            for event in socket.events():
                if isinstance(event, Request):
                    await stream.send_all(socket.send(AcceptConnection()))
                elif isinstance(event, TextMessage):
                    await stream.send_all(socket.send(TextMessage(self._name.decode())))
                elif isinstance(event, Ping | CloseConnection):
                    await stream.send_all(socket.send(event.response()))
                    if isinstance(event, CloseConnection):
                        return
            received = await self._receive(stream)


class Http2:
    """One HTTP/2 connection. Each response ends with trailers, like a gRPC response."""

    def __init__(self, name: bytes, stream: trio.SocketStream) -> None:
        self._name = name
        self._stream = stream
        self._lock = trio.Lock()
        config = h2.config.H2Configuration(client_side=False, header_encoding=None)
        self._http = h2.connection.H2Connection(config)

    async def run(self, received: bytes, receive) -> None:
        self._http.initiate_connection()
        delays: dict[int, float] = {}
        async with trio.open_nursery() as answers:
            while received:
                for event in self._http.receive_data(received):
                    if isinstance(event, h2.events.RequestReceived):
                        delays[event.stream_id] = delay_of(dict(event.headers)[b":path"])
                    elif isinstance(event, h2.events.DataReceived):
                        self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                    elif isinstance(event, h2.events.StreamEnded):
                        answers.start_soon(self._answer, event.stream_id, delays.pop(event.stream_id))
                await self._flush()
                try:
                    received = await receive(self._stream)
                except trio.BrokenResourceError:
                    return  # before the nursery wraps it in an exception group
        self._http.close_connection()
        await self._flush()

    async def _answer(self, stream: int, delay: float) -> None:
        await trio.sleep(delay)
        try:
            head = [(":status", "200"), ("content-type", "application/grpc"), ("server", self._name)]
            self._http.send_headers(stream, head)
            self._http.send_data(stream, b"\0\0\0\0\0")
            self._http.send_headers(stream, [("grpc-status", "0")], end_stream=True)
        except h2.exceptions.ProtocolError:
            return  # the caller gave up
        await self._flush()

    async def _flush(self) -> None:
        async with self._lock:
            with suppress(trio.BrokenResourceError):  # the reading task will notice the error
                await self._stream.send_all(self._http.data_to_send())


if __name__ == "__main__":
    trio.run(Web(sys.argv[1]).run, sys.argv[2], [int(port) for port in sys.argv[3:]])
