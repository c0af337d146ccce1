"""Virtual time: a priority queue of future events, which run in chronological order.

The clock jumps directly from one event to the next. Events that are due at the same time run in the order in
which they were added, so that a run depends only on its seed.

One heap with the timers of all nodes would be slow. So events wait unsorted in *buckets* of time, and only
the earliest bucket becomes a heap.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from math import inf

Action = Callable[[], None]
Event = tuple[float, int, Action]

BUCKET_WIDTH = 1 / 256
"""Seconds. With a power of two, the start of a bucket has no rounding error."""


class Schedule:
    """The simulated clock, in seconds since the start of the run, and the pending events."""

    __slots__ = ("_buckets", "_heap", "_heap_end", "_serial", "_starts", "now")

    def __init__(self) -> None:
        self.now = 0.0
        self._heap: list[Event] = []  # the events before `_heap_end`
        self._heap_end = 0.0
        self._buckets: dict[float, list[Event]] = {}  # the later events, by the start of their bucket
        self._starts: list[float] = []  # a heap of the keys of `_buckets`
        self._serial = 0

    def at(self, time: float, action: Action) -> None:
        """Schedule `action` for `time`, or for the current time if `time` is in the past."""
        self._serial += 1
        at = time if time > self.now else self.now
        if at < self._heap_end:
            heappush(self._heap, (at, self._serial, action))
            return
        start = at - at % BUCKET_WIDTH if at < inf else inf
        if start not in self._buckets:
            self._buckets[start] = []
            heappush(self._starts, start)
        self._buckets[start].append((at, self._serial, action))

    def next(self) -> float:
        """Return the time of the next event, or `math.inf` if no event is pending."""
        if not self._heap and self._starts:
            start = heappop(self._starts)
            self._heap += self._buckets.pop(start)
            heapify(self._heap)
            self._heap_end = start + BUCKET_WIDTH
        return self._heap[0][0] if self._heap else inf

    def run(self, until: float) -> None:
        """Run all events that are due by `until`, and then set the clock to `until`."""
        heap = self._heap
        while self.next() <= until and heap:
            while heap and heap[0][0] <= until:
                self.now, _, action = heappop(heap)
                action()
        self.now = until
