"""Streams the dashboard's data as server-sent events. A section is sent again whenever it changes.

All readers share one snapshot, which is refreshed only while there is a reader. A slow reader skips
intermediate states but always gets the latest one, so no queue builds up.
"""

from __future__ import annotations

from http import HTTPStatus
from time import thread_time
from typing import TYPE_CHECKING

import trio

from gossip.serf.effects import MemberEvent
from gossip.serving.http_message import Response, encode_json, error_response
from gossip.serving.log.exceptions import BugReporter

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence

    from gossip.serf.effects import Effect
    from gossip.serving.http_message import Request

EVENTS = "text/event-stream"
MAX_READERS = 32
"""Maximum number of open event streams. Further requests are rejected."""
MIN_INTERVAL = 0.1
"""Minimum seconds between two snapshots."""
IDLE_INTERVAL = 2.0
"""Seconds between snapshots when no event occurs. Round-trip times and session counts change constantly."""
CPU_SHARE = 0.02
"""Fraction of one CPU that snapshots may use. An expensive snapshot is followed by a longer delay."""
KEEPALIVE_INTERVAL = 15.0
"""Idle seconds after which a keepalive comment is sent, so that neither side drops the connection."""


class EventBroadcaster:
    """Sends the `sections`, by name, to all readers."""

    def __init__(self, sections: Mapping[str, Callable[[], Awaitable[object]]]) -> None:
        self._sections = sections
        self._bugs = BugReporter()
        self._readers = 0
        self._has_readers = trio.Event()
        self._wake = trio.Event()
        self._changed = trio.Event()  # set and replaced on each change
        self._latest: dict[str, bytes] = {}  # the encoded event of each section

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Process a batch of the node's effects. A member event triggers a new snapshot."""
        if self._readers and any(isinstance(effect, MemberEvent) for effect in effects):
            self._wake.set()

    def wake(self) -> None:
        """Request a new snapshot."""
        self._wake.set()

    async def run(self) -> None:
        """Make snapshots while there are readers, until cancelled."""
        while True:
            await self._has_readers.wait()
            used = thread_time()
            self._wake = trio.Event()
            await self._take_snapshot()
            await trio.sleep(max(MIN_INTERVAL, (thread_time() - used) / CPU_SHARE))
            with trio.move_on_after(IDLE_INTERVAL):
                await self._wake.wait()

    async def stream(self, _request: Request) -> Response:
        """Respond with an event stream that lasts until the client disconnects."""
        if self._readers >= MAX_READERS:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, f"{MAX_READERS} pages are open already")
        unbuffered = (("X-Accel-Buffering", "no"),)  # tells proxies not to buffer
        first = b"retry: 1000\n\n"
        return Response(first, content_type=EVENTS, headers=unbuffered, more=self._events())

    async def _events(self) -> AsyncGenerator[bytes, None]:
        seen: dict[str, bytes] = {}
        self._readers += 1
        self._has_readers.set()
        self._wake.set()
        try:
            while True:
                changed = self._changed
                fresh = [event for name, event in self._latest.items() if seen.get(name) is not event]
                seen = dict(self._latest)
                if fresh:
                    yield b"".join(fresh)
                with trio.move_on_after(KEEPALIVE_INTERVAL) as keepalive:
                    await changed.wait()
                if keepalive.cancelled_caught:
                    yield b":\n\n"
        finally:
            self._readers -= 1
            if not self._readers:
                self._has_readers = trio.Event()
                self._latest = {}

    async def _take_snapshot(self) -> None:
        has_changed = False
        for name, read in tuple(self._sections.items()):  # sections may be added during the loop
            try:
                data = await encode_json(await read(), (",", ":"))
            except Exception as error:
                self._bugs.report(f"section {name}", error, "the page shows its last state")
                continue
            event = b"event: %s\ndata: %s\n\n" % (name.encode(), data)
            if self._latest.get(name) != event:
                self._latest[name] = event
                has_changed = True
        if has_changed:
            self._changed.set()
            self._changed = trio.Event()
