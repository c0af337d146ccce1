"""An async iterator over cluster events, for programs that embed an agent."""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Self

import trio

from gossip.agent.node.driver import Driver
from gossip.errors import LocalProtocolError
from gossip.serf.effects import (
    Effect,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberUpdated,
    UserEventReceived,
)
from gossip.serf.members import MemberStatus

MAX_UNREAD_EVENTS = 16_384
"""Maximum number of unread events. It is large because thousands of members may change at once."""

Event = MemberJoined | MemberUpdated | MemberFailed | MemberLeft | MemberReaped | UserEventReceived


class Events:
    """Yields a `MemberJoined` for each current member, and then every later change and user event."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._lost = 0
        self._send, self._receive = trio.open_memory_channel[Event](math.inf)

    @contextmanager
    def opened(self) -> Iterator[Self]:
        """Collect events for the duration of the ``with`` block."""
        for member in self._driver.node.members():
            if member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
                self._send.send_nowait(MemberJoined(member))
        self._driver.observers.append(self._observe)
        try:
            yield self
        finally:
            self._driver.observers.remove(self._observe)

    def __aiter__(self) -> Self:
        """Iterate over the events."""
        return self

    async def __anext__(self) -> Event:
        """Return the next event.

        Raises:
            LocalProtocolError: events were lost because too many were unread. Open a new iterator.
        """
        if self._lost:
            raise LocalProtocolError(
                f"{self._lost} events were lost: more than {MAX_UNREAD_EVENTS} waited to be read"
            )
        return await self._receive.receive()

    def _observe(self, effects: Sequence[Effect], _now: float) -> None:
        for effect in effects:
            if not isinstance(effect, Event):
                continue
            if self._receive.statistics().current_buffer_used >= MAX_UNREAD_EVENTS:
                self._lost += 1
            else:
                self._send.send_nowait(effect)
