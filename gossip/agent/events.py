"""An async iterator over cluster events, for programs that embed an agent."""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol, Self

from msgspec.structs import replace

from gossip.errors import LocalProtocolError
from gossip.public_values import PRESENT, Event, MemberSnapshot, initial_events
from gossip.serf.effects import Effect, MemberFailed, MemberLeft, MemberReaped, UserEventReceived
from gossip.serf.members import MemberStatus, SerfMember

MAX_UNREAD_EVENTS = 16_384
"""Maximum number of unread events. It is large because thousands of members may change at once."""


class Flag(Protocol):
    """What `trio.Event` and `asyncio.Event` have in common."""

    def set(self) -> None:
        """Wake all waiting tasks."""

    def wait(self) -> Awaitable[object]:
        """Wait until `set` has been called."""


class Events:
    """Yields a `MemberJoined` for each current member, and then every later change and user event.

    A reader that is cancelled while it waits does not lose an event.
    """

    def __init__(
        self,
        members: Iterable[SerfMember],
        new_flag: Callable[[], Flag],
        checkpoint: Callable[[], Awaitable[None]],
    ) -> None:
        """`new_flag` is the `Event` class of the reader's event loop; `checkpoint` lets other tasks run."""
        self._checkpoint = checkpoint
        self._unread: deque[Event] = deque(initial_events(members))
        self._lost = 0
        self._is_closed = False
        self._new_flag = new_flag
        self._changed = new_flag()

    def __aiter__(self) -> Self:
        """Iterate over the events."""
        return self

    async def __anext__(self) -> Event:
        """Return the next event. After `close`, the iteration ends with the last unread event.

        Raises:
            LocalProtocolError: events were lost because too many were unread. Open a new iterator.
        """
        await self._checkpoint()
        while not (self._unread or self._is_closed):
            await self._changed.wait()
        if self._lost:
            raise LocalProtocolError(
                f"{self._lost} events were lost: more than {MAX_UNREAD_EVENTS} waited to be read"
            )
        if not self._unread:
            raise StopAsyncIteration
        return self._unread.popleft()

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Queue the events in a batch of the node's effects."""
        for effect in effects:
            if not isinstance(effect, Event):
                continue
            if len(self._unread) >= MAX_UNREAD_EVENTS:
                self._lost += 1
            else:
                self._unread.append(_immutable(effect))
            self._wake_readers()

    def close(self) -> None:
        """Note that no more events will arrive."""
        self._is_closed = True
        self._wake_readers()

    def _wake_readers(self) -> None:
        self._changed.set()
        self._changed = self._new_flag()


def _immutable(event: Event) -> Event:
    """Return `event` with a snapshot in place of the member table's entry.

    The status comes from the kind of event, because the same datagram may have changed the entry again.
    """
    if isinstance(event, UserEventReceived):
        return event
    status = event.member.status
    if isinstance(event, MemberLeft):
        status = MemberStatus.LEFT
    elif isinstance(event, MemberFailed):
        status = MemberStatus.FAILED
    elif not isinstance(event, MemberReaped) and status not in PRESENT:
        status = MemberStatus.ALIVE
    return replace(event, member=MemberSnapshot.of(event.member, status))
