"""The cluster as a stream of server-sent events: each section again whenever it has changed.

All readers share one snapshot, made only while there is a reader. One that reads slowly misses states, never
the last one, so nothing piles up.
"""

from __future__ import annotations

import json
from http import HTTPStatus
from time import thread_time
from typing import TYPE_CHECKING

import trio

from gossip.agent.http.message import Response, refusal
from gossip.agent.log.exceptions import Bugs
from gossip.serf.effects import MemberEvent

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence

    from gossip.agent.http.message import Request
    from gossip.serf.effects import Effect

EVENTS = "text/event-stream"
MAX_READERS = 32
"""Open pages; any more are refused."""
LEAST_PAUSE = 0.1
"""Seconds between two snapshots, at least."""
IDLE_PAUSE = 2.0
"""Seconds until the next snapshot if nothing has happened: round trips and sessions change all the time."""
SHARE = 0.02
"""Of one processor, that snapshots may use: the pause after an expensive one is longer."""
SILENCE = 15.0
"""Seconds after which a reader gets a comment, so that neither side takes the other for dead."""


class Live:
    """Sends the `sections`, by name, to all readers."""

    def __init__(self, sections: dict[str, Callable[[], Awaitable[object]]]) -> None:
        self._sections = sections
        self._bugs = Bugs()
        self._readers = 0
        self._has_readers = trio.Event()
        self._wake = trio.Event()
        self._news = trio.Event()  # replaced with each change
        self._latest: dict[str, bytes] = {}  # by section, ready to be sent

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Process a batch of the node's effects: a change of a member is shown at once."""
        if self._readers and any(isinstance(effect, MemberEvent) for effect in effects):
            self._wake.set()

    def wake(self) -> None:
        """Look again soon."""
        self._wake.set()

    async def run(self) -> None:
        """Make snapshots while there are readers, until cancelled."""
        while True:
            await self._has_readers.wait()
            used = thread_time()
            self._wake = trio.Event()
            await self._look()
            await trio.sleep(max(LEAST_PAUSE, (thread_time() - used) / SHARE))
            with trio.move_on_after(IDLE_PAUSE):
                await self._wake.wait()

    async def stream(self, _request: Request) -> Response:
        """Answer with events until the reader leaves."""
        if self._readers >= MAX_READERS:
            return refusal(HTTPStatus.SERVICE_UNAVAILABLE, f"{MAX_READERS} pages are open already")
        unbuffered = (("X-Accel-Buffering", "no"),)  # a proxy must not wait for more
        first = b"retry: 1000\n\n"
        return Response(first, content_type=EVENTS, headers=unbuffered, more=self._events())

    async def _events(self) -> AsyncGenerator[bytes, None]:
        seen: dict[str, bytes] = {}
        self._readers += 1
        self._has_readers.set()
        self._wake.set()
        try:
            while True:
                news = self._news
                fresh = [event for name, event in self._latest.items() if seen.get(name) is not event]
                seen = dict(self._latest)
                if fresh:
                    yield b"".join(fresh)
                with trio.move_on_after(SILENCE) as silence:
                    await news.wait()
                if silence.cancelled_caught:
                    yield b":\n\n"
        finally:
            self._readers -= 1
            if not self._readers:
                self._has_readers = trio.Event()
                self._latest = {}

    async def _look(self) -> None:
        has_news = False
        for name, read in tuple(self._sections.items()):  # more may be added meanwhile
            try:
                text = json.dumps(await read(), separators=(",", ":"))
            except Exception as error:
                self._bugs.report(f"section {name}", error, "the page shows its last state")
                continue
            event = f"event: {name}\ndata: {text}\n\n".encode()
            if self._latest.get(name) != event:
                self._latest[name] = event
                has_news = True
        if has_news:
            self._news.set()
            self._news = trio.Event()
