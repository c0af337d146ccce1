"""A server with a fixed number of workers and one queue. It also does the work for clients that have gone."""

from collections import deque
from heapq import heapreplace
from math import inf

from msgspec import Struct

from benchmarks.overload.scenario import Fault, Host
from lb.sim.servers import Outcome

LONG_POLL_TIME = 20.0


class Request(Struct, frozen=True, gc=False):
    """One request. It is the same with and without the judge."""

    sent_at: float
    client: int
    is_idempotent: bool
    is_broken: bool  # it gets a 500 from any server
    is_long_poll: bool
    size: float  # its work, as a multiple of a server's average service time
    luck: float  # from 0 to 1; a fault affects it if the fault's share is higher


class Application:
    """The application on one host."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.received = 0
        self._has_fault = host.fault is not Fault.NONE
        self._free_at = [0.0] * host.workers  # a heap
        self._queue = deque[float]()  # when each queued request gets a worker

    def is_listening(self, now: float) -> bool:
        """Return whether the application has started."""
        return self.host.fault is not Fault.COLD or now >= self.host.begins

    def is_frozen(self, now: float) -> bool:
        """Return whether the whole host hangs."""
        return self.host.fault is Fault.FROZEN and self.host.begins <= now < self.host.ends

    def queue_time(self, now: float) -> float:
        """Return the seconds for which a new request would wait for a worker."""
        return max(0.0, self._free_at[0] - now)

    def accept(self, request: Request, now: float) -> tuple[float, Outcome]:
        """Return when and how the application ends `request`."""
        self.received += 1
        fault = self._fault(request, now) if self._has_fault else None
        if fault is None:
            return self._work(request, now)
        if fault in (Fault.HANGS, Fault.FROZEN):
            return inf, Outcome.TIMED_OUT
        if fault is Fault.LATE_ERRORS:
            return self._work(request, now)[0], Outcome.ERROR
        return now, Outcome.CLOSED if fault is Fault.CLOSES else Outcome.ERROR

    def _work(self, request: Request, now: float) -> tuple[float, Outcome]:
        if request.is_long_poll:
            return now + LONG_POLL_TIME, Outcome.SUCCESS
        queue = self._queue
        while queue and queue[0] <= now:
            queue.popleft()
        if len(queue) >= self.host.max_queue:
            return now, Outcome.ERROR
        start = max(now, self._free_at[0])
        end = start + self.host.service_time * self._slowdown(start) * request.size
        queue.append(start)
        heapreplace(self._free_at, end)
        return end, Outcome.ERROR if request.is_broken else Outcome.SUCCESS

    def _slowdown(self, now: float) -> float:
        host = self.host
        if not host.begins <= now < host.ends:
            return 1.0
        remaining = (host.ends - now) / (host.ends - host.begins) if host.speeds_up else 1.0
        return 1 + (host.slowdown - 1) * remaining

    def _fault(self, request: Request, now: float) -> Fault | None:
        """Return the fault that affects `request`."""
        host = self.host
        if not host.begins <= now < host.ends:
            return None
        share = 1.0 if host.fault is Fault.FROZEN else host.share
        if host.fault is Fault.COLD:
            share *= 1 - self.received / host.warm_after
        return host.fault if request.luck < share else None
