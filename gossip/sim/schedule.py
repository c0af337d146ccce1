"""Virtual time: a priority queue of future events, which run in chronological order.

The clock jumps directly from one event to the next. Events that are due at the same time run in the order in
which they were added, so that a run depends only on its seed.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from math import inf

Action = Callable[[], None]
Event = tuple[float, int, Action]

SOON = 0.01
"""Events due within this many seconds get their own heap, so that packets bypass the nodes' timers."""


class Schedule:
    """The simulated clock, in seconds since the start of the run, and the pending events."""

    __slots__ = ("_later", "_serial", "_soon", "handled", "now")

    def __init__(self) -> None:
        self.now = 0.0
        self.handled = 0  # number of events run so far
        self._soon: list[Event] = []
        self._later: list[Event] = []
        self._serial = 0

    def __len__(self) -> int:
        """Return the number of pending events."""
        return len(self._soon) + len(self._later)

    def at(self, time: float, action: Action) -> None:
        """Schedule `action` for `time`, or for the current time if `time` is in the past."""
        self._serial += 1
        heap = self._soon if time < self.now + SOON else self._later
        heappush(heap, (time if time > self.now else self.now, self._serial, action))

    def next(self) -> float:
        """Return the time of the next event, or `math.inf` if no event is pending."""
        return min((heap[0][0] for heap in (self._soon, self._later) if heap), default=inf)

    def run(self, until: float) -> None:
        """Run all events that are due by `until`, and then set the clock to `until`."""
        soon, later = self._soon, self._later
        while heap := soon or later:
            if later and later[0] < heap[0]:
                heap = later
            if heap[0][0] > until:
                break
            self.now, _, action = heappop(heap)
            self.handled += 1
            action()
        self.now = until
