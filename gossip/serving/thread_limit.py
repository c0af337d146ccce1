"""Keeps a Trio program running while it cannot start threads, because the process limit is used up.

Trio raises RuntimeError then, from any `to_thread` call and from guest mode's own wait for I/O. It has no
public hook for that, so this module wraps its thread cache. If a later Trio has no such cache, or calls it
with other arguments, nothing is wrapped.
"""

import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from inspect import signature
from typing import Any, Self

from outcome import Outcome, capture

Work = Callable[[], object]
Deliver = Callable[[Outcome[object]], object]


class ThreadJobs:
    """A context manager that handles the jobs for which Trio gets no thread.

    With `queues`, they wait in order for `start_waiting`, so that a single thread is enough. Trio's capacity
    limiters bound their number. Otherwise they run at once, and block the event loop.
    """

    def __init__(self, *, queues: bool) -> None:
        self.waiting: deque[tuple[Work, Deliver, str | None]] = deque()
        self._queues = queues
        self._globals: dict[str, Any] = getattr(sys.modules.get("trio._core._thread_cache"), "__dict__", {})
        self._cache: Any = self._globals.get("THREAD_CACHE")

    def __enter__(self) -> Self:
        if _is_known(self._cache):
            self._globals["THREAD_CACHE"] = self
        return self

    def __exit__(self, *_: object) -> None:
        if self._globals.get("THREAD_CACHE") is self:
            self._globals["THREAD_CACHE"] = self._cache

    def __getattr__(self, name: str) -> object:
        """Forward Trio's other uses of its cache."""
        return getattr(self._cache, name)

    def start_thread_soon(self, fn: Work, deliver: Deliver, name: str | None = None) -> None:
        """Take a job from `trio.lowlevel.start_thread_soon`."""
        self.waiting.append((fn, deliver, name))
        self.start_waiting()
        if self.waiting and not self._queues:
            self.waiting.pop()
            deliver(capture(fn))

    def start_waiting(self) -> None:
        """Start as many of the waiting jobs as there are threads for."""
        with suppress(RuntimeError):
            while self.waiting:
                self._cache.start_thread_soon(*self.waiting[0])
                self.waiting.popleft()


def _is_known(cache: object) -> bool:
    start = getattr(cache, "start_thread_soon", None)
    return callable(start) and list(signature(start).parameters) == ["fn", "deliver", "name"]
