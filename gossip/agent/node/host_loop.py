"""The event loop of an agent's own process: it waits for datagrams and timers, and Trio is its guest.

Between two datagrams other processes fill the caches, and whatever runs then costs ten times as much. So Trio
sleeps on while the node handles probes, answers and gossip: an agent at rest uses a quarter less CPU. What
needs a task runs as usual, by `trio.lowlevel.start_guest_run`. An agent in another program has no such loop.
"""

from __future__ import annotations

import os
import select
from collections import deque
from contextvars import ContextVar
from math import inf
from typing import TYPE_CHECKING, NamedTuple, NoReturn, TypeVar

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from outcome import Outcome

T = TypeVar("T")
LONGEST_SLEEP = 3600.0
"""Seconds; epoll takes no infinity."""
BATCH = 64
"""Datagrams read before timers that are due: an answer that has arrived in time counts."""
_DONE = object()


class Served(NamedTuple):
    """What is served without a task."""

    descriptor: int
    receive: Callable[[int], Iterator[None] | None]
    """Handles at most so many datagrams; returns the rest of a long one, to be handled step by step."""
    next_deadline: Callable[[], float]
    """Returns the Trio time at which to call `wake`."""
    wake: Callable[[], None]


class OwnLoop:
    """Runs one Trio program, and serves one part of it directly."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._bell = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)  # rung by Trio's thread
        self._epoll.register(self._bell, select.EPOLLIN)
        self._calls: deque[Callable[[], object]] = deque()  # turns of Trio
        self._outcome: Outcome[object] | None = None
        self._served: Served | None = None
        self._rest: Iterator[None] | None = None
        self._failed = trio.Event()
        self._error: Exception | None = None

    def run(self, program: Callable[[], Awaitable[T]]) -> T:
        """Do what `trio.run` does; call it once."""
        results: list[T] = []

        async def keep_result() -> None:
            results.append(await program())

        before = own_loop.set(self)
        try:
            trio.lowlevel.start_guest_run(
                keep_result,
                run_sync_soon_threadsafe=self._call_from_thread,
                run_sync_soon_not_threadsafe=self._calls.append,
                done_callback=self._end,
            )
            while self._outcome is None:
                self._turn()
        finally:
            own_loop.reset(before)
            self._epoll.close()
            os.close(self._bell)
        self._outcome.unwrap()
        return results[0]

    async def serve(self, served: Served) -> NoReturn:
        """Serve until cancelled; an exception of `served` comes out here."""
        self._epoll.register(served.descriptor, select.EPOLLIN)
        self._served = served
        try:
            await self._failed.wait()
            assert self._error is not None
            raise self._error
        finally:
            self._served = self._rest = None
            self._epoll.unregister(served.descriptor)

    def _turn(self) -> None:
        """Wait for something to do; handle a datagram, then timers that are due, then Trio's tasks."""
        has_datagram = False
        for descriptor, _ in self._epoll.poll(self._patience()):
            if descriptor == self._bell:
                os.eventfd_read(descriptor)
            else:
                has_datagram = True
        if self._served is not None:
            try:
                self._attend(self._served, has_datagram=has_datagram)
            except Exception as error:
                self._served, self._error = None, error
                self._failed.set()
        for _ in range(len(self._calls)):
            self._calls.popleft()()

    def _attend(self, served: Served, *, has_datagram: bool) -> None:
        if self._rest is not None:
            if next(self._rest, _DONE) is _DONE:
                self._rest = None
            return
        is_due = served.next_deadline() <= trio.current_time()
        if has_datagram:
            self._rest = served.receive(BATCH if is_due else 1)
        if is_due and self._rest is None:
            served.wake()

    def _patience(self) -> float:
        """Return for how many seconds there is nothing to do, unless something arrives."""
        if self._calls or self._rest is not None:
            return 0.0
        deadline = self._served.next_deadline() if self._served is not None else inf
        return min(max(deadline - trio.current_time(), 0.0), LONGEST_SLEEP)

    def _call_from_thread(self, call: Callable[[], object]) -> None:
        self._calls.append(call)
        os.eventfd_write(self._bell, 1)

    def _end(self, outcome: Outcome[object]) -> None:
        self._outcome = outcome


own_loop: ContextVar[OwnLoop | None] = ContextVar("own_loop", default=None)
"""The loop that runs the present Trio program, if it is one of these."""
