"""An HTTP/2 client connection that handles GOAWAY as browsers and gRPC libraries do.

The `h2` library closes a connection at the first GOAWAY. According to RFC 9113, section 6.8, the streams up
to the frame's last stream ID continue, and later streams may be retried on another connection. This module
therefore handles GOAWAY itself and hides the frame from `h2`.
"""

from __future__ import annotations

from contextlib import suppress

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import trio

from tests.support.load import CHUNK, LostError

HEAD = 9
GOAWAY = 7
REFUSED, CANCEL = 7, 8
MAX_STREAMS = 90
"""The limit on concurrent streams per connection. HAProxy allows 100."""


class UnprocessedError(Exception):
    """The peer has stated that it did not process the request, so the request may be retried."""


class Answer:
    """The data received so far on one stream."""

    def __init__(self) -> None:
        self.headers: dict[str, str] = {}
        self.trailers: dict[str, str] = {}
        self.problem: Exception | None = None
        self.ended = trio.Event()

    def end(self, problem: Exception | None = None) -> None:
        self.problem = self.problem or problem
        self.ended.set()


class Http2:
    """One connection. Keep `run` running while using it, and open another connection once `is_full`."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        config = h2.config.H2Configuration(header_encoding="utf-8")
        self._http = h2.connection.H2Connection(config)
        self._stream = stream
        self._lock = trio.Lock()
        self._answers: dict[int, Answer] = {}
        self._received = b""
        self.is_leaving = False

    @property
    def is_full(self) -> bool:
        """Whether the next request needs another connection."""
        return self.is_leaving or len(self._answers) >= MAX_STREAMS

    async def run(self, task_status=trio.TASK_STATUS_IGNORED) -> None:
        """Read until the connection closes, or until all requests are complete after a GOAWAY."""
        self._http.initiate_connection()
        task_status.started(self)
        reason = "connection closed"
        try:
            await self._flush()
            while not self.is_leaving or self._answers:
                chunk = await self._stream.receive_some(CHUNK)
                if not chunk:
                    break
                self._take(bytes(chunk))
                await self._flush()
        except (trio.BrokenResourceError, h2.exceptions.ProtocolError) as error:
            reason = f"connection broke: {error.__cause__ or error!r}"
        finally:
            self.is_leaving = True
            for answer in self._answers.values():
                answer.end(LostError(reason))
            self._answers.clear()
            await trio.aclose_forcefully(self._stream)

    async def ask(self, headers: list[tuple[str, str]], body: bytes) -> Answer:
        """Send one request and return its response.

        Raises:
            UnprocessedError: the request may be retried. LostError is raised if no complete response arrived.
        """
        if self.is_leaving:
            raise UnprocessedError
        number = self._http.get_next_available_stream_id()
        answer = self._answers[number] = Answer()
        self._http.send_headers(number, headers, end_stream=not body)
        if body:
            self._http.send_data(number, body, end_stream=True)
        # If sending fails, the reading task knows whether a GOAWAY allows a retry.
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await self._flush()
        try:
            await answer.ended.wait()
        finally:
            if self._answers.pop(number, None):  # the caller has given up on this stream
                self._http.reset_stream(number, CANCEL)
        if answer.problem is not None:
            raise answer.problem
        return answer

    async def _flush(self) -> None:
        async with self._lock:
            if data := self._http.data_to_send():
                await self._stream.send_all(data)

    def _take(self, chunk: bytes) -> None:
        """Pass complete frames to `h2`, except for GOAWAY frames."""
        self._received += chunk
        passed = b""
        while len(self._received) >= HEAD:
            length = HEAD + int.from_bytes(self._received[:3], "big")
            if len(self._received) < length:
                break
            frame, self._received = self._received[:length], self._received[length:]
            if frame[3] == GOAWAY:
                self._go_away(int.from_bytes(frame[HEAD : HEAD + 4], "big") & 0x7FFFFFFF)
            else:
                passed += frame
        for event in self._http.receive_data(passed) if passed else ():
            self._handle(event)

    def _go_away(self, last: int) -> None:
        self.is_leaving = True
        for number in [number for number in self._answers if number > last]:
            self._answers.pop(number).end(UnprocessedError())

    def _handle(self, event: h2.events.Event) -> None:
        answer = self._answers.get(getattr(event, "stream_id", 0) or 0)
        if isinstance(event, h2.events.DataReceived):
            self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        if answer is None:
            return
        if isinstance(event, h2.events.ResponseReceived):
            answer.headers = dict(event.headers)
        elif isinstance(event, h2.events.TrailersReceived):
            answer.trailers = dict(event.headers)
        elif isinstance(event, h2.events.StreamReset):
            refused = event.error_code == REFUSED
            self._answers.pop(event.stream_id).end(
                UnprocessedError() if refused else LostError(f"stream reset: {event.error_code}")
            )
        elif isinstance(event, h2.events.StreamEnded):
            self._answers.pop(event.stream_id).end()
