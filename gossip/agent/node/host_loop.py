"""The event loop of an agent that owns its process. Trio runs on top of it in guest mode.

An idle agent only handles probes, acks and gossip. Between two datagrams, other processes evict the agent
from the CPU caches, so any code that runs then costs ten times as much as usual. This loop therefore waits on
epoll itself and passes datagrams and timers straight to the node, without waking Trio's scheduler. That saves
a quarter of an idle agent's CPU time.

Everything that needs a task runs in Trio as usual (see `trio.lowlevel.start_guest_run`). An agent that is
embedded in another program does not use this loop.
"""

from __future__ import annotations

import os
import select
from collections import deque
from contextvars import ContextVar
from math import inf
from threading import Thread
from typing import TYPE_CHECKING, NamedTuple, NoReturn, TypeVar

import trio

from gossip.errors import StartError
from gossip.serving.thread_limit import ThreadJobs

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from outcome import Outcome

T = TypeVar("T")
LONGEST_SLEEP = 3600.0
"""Maximum seconds to wait in epoll, which does not accept an infinite timeout."""
THREAD_RETRY = 0.02
"""Seconds between two attempts to get a thread while the process limit is used up."""
BATCH = 64
"""Maximum datagrams to read before running due timers, so that an ack that arrived in time is counted."""
DESCRIPTORS = 2
"""The socket and the wake-up descriptor. By default, each poll would allocate room for 1,023 events."""
_DONE = object()


class Served(NamedTuple):
    """A socket and its timers, which the loop handles directly instead of in a Trio task."""

    descriptor: int
    receive: Callable[[int], Iterator[None] | None]
    """Handles at most the given number of datagrams.

    For a large datagram, it returns an iterator that does the remaining work in steps.
    """
    next_deadline: Callable[[], float]
    """Returns the Trio time at which to call `wake`."""
    wake: Callable[[], None]


class HostLoop:
    """Runs one Trio program as a guest, and handles one socket and its timers directly."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        # Wakes the loop from Trio's I/O thread.
        self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._epoll.register(self._wakeup_fd, select.EPOLLIN)
        self._calls: deque[Callable[[], object]] = deque()  # pending Trio scheduler steps
        self._jobs = ThreadJobs(queues=True)
        self._outcome: Outcome[object] | None = None
        self._served: Served | None = None
        self._unfinished: Iterator[None] | None = None
        self._now: Callable[[], float] = trio.current_time  # `serve` saves the look-up of the clock
        self._failed = trio.Event()
        self._error: Exception | None = None

    def run(self, program: Callable[[], Awaitable[T]]) -> T:
        """Run `program` as `trio.run` does. Call this only once."""
        results: list[T] = []

        async def keep_result() -> None:
            results.append(await program())

        before = own_loop.set(self)
        try:
            _require_thread()
            trio.lowlevel.start_guest_run(
                keep_result,
                run_sync_soon_threadsafe=self._call_from_thread,
                run_sync_soon_not_threadsafe=self._calls.append,
                done_callback=self._end,
            )
            with self._jobs:
                while self._outcome is None:
                    self._run_once()
        finally:
            own_loop.reset(before)
            self._epoll.close()
            os.close(self._wakeup_fd)
        self._outcome.unwrap()
        return results[0]

    async def serve(self, served: Served) -> NoReturn:
        """Handle `served` until cancelled. An exception in one of its callbacks is raised here."""
        self._epoll.register(served.descriptor, select.EPOLLIN)
        self._now = trio.lowlevel.current_clock().current_time
        self._served = served
        try:
            await self._failed.wait()
            assert self._error is not None
            raise self._error
        finally:
            self._served = self._unfinished = None
            self._epoll.unregister(served.descriptor)

    def _run_once(self) -> None:
        """Wait for work. Then handle a datagram, the timers that are due, and Trio's tasks, in that order."""
        has_datagram = False
        for descriptor, _ in self._epoll.poll(self._poll_timeout(), DESCRIPTORS):
            if descriptor == self._wakeup_fd:
                os.eventfd_read(descriptor)
            else:
                has_datagram = True
        if self._served is not None:
            try:
                self._handle_served(self._served, has_datagram=has_datagram)
            except Exception as error:
                self._served, self._error = None, error
                self._failed.set()
        for _ in range(len(self._calls)):
            self._calls.popleft()()
        if self._jobs.waiting:
            self._jobs.start_waiting()

    def _handle_served(self, served: Served, *, has_datagram: bool) -> None:
        if self._unfinished is not None:
            if next(self._unfinished, _DONE) is _DONE:
                self._unfinished = None
            return
        is_due = served.next_deadline() <= self._now()
        if has_datagram:
            self._unfinished = served.receive(BATCH if is_due else 1)
        if is_due and self._unfinished is None:
            served.wake()

    def _poll_timeout(self) -> float:
        """Return the seconds until the next scheduled work."""
        if self._calls or self._unfinished is not None:
            return 0.0
        deadline = self._served.next_deadline() if self._served is not None else inf
        longest = THREAD_RETRY if self._jobs.waiting else LONGEST_SLEEP
        return min(max(deadline - self._now(), 0.0), longest)

    def _call_from_thread(self, call: Callable[[], object]) -> None:
        self._calls.append(call)
        os.eventfd_write(self._wakeup_fd, 1)

    def _end(self, outcome: Outcome[object]) -> None:
        self._outcome = outcome


def _require_thread() -> None:
    thread = Thread()
    try:
        thread.start()
    except RuntimeError:
        raise StartError("cannot start a thread: raise the process limit (TasksMax, --pids-limit)") from None
    thread.join()


own_loop: ContextVar[HostLoop | None] = ContextVar("own_loop", default=None)
"""The `HostLoop` that runs the current Trio program, or None under plain `trio.run`."""
