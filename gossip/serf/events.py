"""User events: de-duplication, delivery and replay to joining members (Serf `serf.go`, handleUserEvent)."""

from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.dedup import RecentTimes
from gossip.serf.effects import Effect, UserEventReceived
from gossip.serf.lamport import LamportClock
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import PastEvent, PastEvents, UserEvent

MAX_HISTORY_BYTES = 2**20
"""Maximum total size of the user events in a push/pull: about 1,900 events of the maximum size.

The newest events are kept. Without this limit, a push/pull could grow larger than peers accept, and then no
member could join.
"""

EVENT_OVERHEAD = 32
"""Approximate encoded size of an event in a push/pull, excluding its name and payload."""


class UserEvents:
    """Holds the Lamport clock for user events and the buffer of recently seen events."""

    __slots__ = ("_emit", "_size_limit", "clock", "recent")

    def __init__(self, config: SerfConfig, emit: Callable[[Effect], None], last: int = 0) -> None:
        """Resume after `last`, the last event time of the previous run. Events up to `last` are ignored."""
        self.clock = LamportClock(last)
        self.recent: RecentTimes[PastEvent] = RecentTimes(
            config.buffered_times, config.buffered_messages, config.buffered_bytes
        )
        self.recent.minimum = self.clock.time if last else 0
        self._size_limit = config.user_event_size_limit
        self._emit = emit

    def receive(self, event: UserEvent) -> bool:
        """Witness the Lamport time of `event`; return whether the event is new.

        A new event must be delivered and rebroadcast.

        Raises:
            RemoteProtocolError: the event's Lamport time is out of range, or the event buffer is full.
        """
        past = PastEvent(event.name, event.payload)
        if event.ltime < self.clock.time and self.recent.is_known(event.ltime, past, self.clock.time):
            return False  # the common case: gossip delivers each event about a dozen times
        time = self.clock.after(event.ltime)
        is_news = self.recent.add_if_new(event.ltime, past, time, _size(past))
        self.clock.time = time  # set last, so that a rejected event does not advance the clock
        return is_news

    def deliver(self, event: UserEvent) -> bool:
        """Call `receive`, and emit `UserEventReceived` if the event is new; return whether it was new.

        Raises:
            RemoteProtocolError: see `receive`.
        """
        is_news = self.receive(event)
        if is_news:
            self._emit(UserEventReceived(event))
        return is_news

    def create(self, name: str, payload: bytes, *, coalesce: bool) -> tuple[UserEvent, bytes]:
        """Return a new event and its encoding. The caller must then pass the event to `deliver`.

        Raises:
            LocalProtocolError: the event exceeds the size limit (512 bytes), before or after encoding.
        """
        limit = self._size_limit
        if len(name.encode("utf-8", "surrogateescape")) + len(payload) > limit:
            raise LocalProtocolError(f"user event exceeds configured limit of {limit} bytes before encoding")
        event = UserEvent(self.clock.time, name, payload, coalesce)
        encoded = encode_serf(event)
        if len(encoded) > limit:
            raise LocalProtocolError(
                f"encoded user event exceeds configured limit of {limit} bytes after encoding"
            )
        self.clock.increment()
        return event, encoded

    def history(self) -> tuple[PastEvents, ...]:
        """Return the recent events for a push/pull: the newest ones that fit in `MAX_HISTORY_BYTES`."""
        if self.recent.size_bytes <= MAX_HISTORY_BYTES:
            return tuple(PastEvents(time, tuple(events)) for time, events in self.recent)
        room, history = MAX_HISTORY_BYTES, list[PastEvents]()
        for time, events in sorted(self.recent, reverse=True):
            ends = list(accumulate(map(_size, events)))
            fitting = bisect_right(ends, room)
            if fitting:
                history.append(PastEvents(time, tuple(events[:fitting])))
            room -= ends[-1]
        return tuple(history)


def _size(event: PastEvent) -> int:
    return len(event.name.encode("utf-8", "surrogateescape")) + len(event.payload) + EVENT_OVERHEAD
