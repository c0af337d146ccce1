"""The timer heap of a node.

The protocol code never sleeps. To wait, it sets a `Timer` with a deadline. The driver asks for the earliest
deadline and calls the node at that time.

When a timer is cancelled or rescheduled, its old entry stays in the heap until the entry reaches the top. The
heap is rebuilt when such stale entries outnumber the live ones, so its size stays proportional to the number
of pending timers.
"""

from heapq import heapify, heappop, heappush
from math import inf

from msgspec import Struct


class Timer(Struct, frozen=True, gc=False):
    """Base class of all timers.

    Each kind of timer is a subclass. Its fields, if any, identify the subject, such as a member's name.
    """


MAX_STALE_ENTRIES = 64


class Deadlines:
    """The pending timers and their deadlines.

    Timers with equal deadlines fire in the order in which they were set.
    """

    __slots__ = ("_at", "_heap", "_next", "_serial")

    def __init__(self) -> None:
        self._at: dict[Timer, tuple[float, int, Timer]] = {}  # the live heap entry of each timer
        self._heap: list[tuple[float, int, Timer]] = []
        self._serial = 0
        self._next: float | None = None  # the result of `next`, until a timer changes

    def __len__(self) -> int:
        """Return the number of pending timers."""
        return len(self._at)

    def __contains__(self, timer: Timer) -> bool:
        """Return whether `timer` is pending."""
        return timer in self._at

    def when(self, timer: Timer) -> float:
        """Return the deadline of `timer`, or `math.inf` if the timer is not pending."""
        return self._at[timer][0] if timer in self._at else inf

    def set(self, timer: Timer, at: float) -> None:
        """Schedule `timer` for the time `at`, replacing any deadline that it already has."""
        self._serial += 1
        self._next = None
        entry = self._at[timer] = (at, self._serial, timer)
        heappush(self._heap, entry)
        if len(self._heap) > 2 * len(self._at) + MAX_STALE_ENTRIES:
            self._heap = list(self._at.values())
            heapify(self._heap)

    def cancel(self, timer: Timer) -> None:
        """Cancel `timer`; do nothing if it is not pending."""
        self._at.pop(timer, None)
        self._next = None

    def pop_due(self, now: float) -> Timer | None:
        """Remove and return the earliest timer that is due at `now`, or None."""
        if self.next() > now:
            return None
        _, _, timer = heappop(self._heap)
        del self._at[timer]
        self._next = None
        return timer

    def next(self) -> float:
        """Return the earliest deadline, or `math.inf` if no timer is pending."""
        if self._next is None:
            heap = self._heap
            while heap and self._at.get(heap[0][2]) != heap[0]:
                heappop(heap)
            self._next = heap[0][0] if heap else inf
        return self._next
