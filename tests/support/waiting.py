"""Wait for a condition instead of sleeping: `eventually` blocks, `eventually_async` runs under Trio.

`Retry` repeats a block of assertions. Use it for everything that the awaited condition does not imply.

A timeout only ends a test that is broken. Choose it generously, so that a busy machine does not reach it.
"""

import inspect
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

TIMEOUT = 60.0
"""Seconds after which a wait fails."""
MIN_INTERVAL = 0.05
ASYNC_INTERVAL = 0.01


class NotReadyError(Exception):
    """A condition cannot be evaluated yet. `eventually` treats this error as a false condition."""


class WaitTimeoutError(AssertionError):
    """A condition did not become true in time."""


def accepts_connections(host: str, port: int) -> bool:
    """Return whether a TCP connection to this IPv4 address succeeds."""
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def eventually(
    condition: Callable[[], object],
    seconds: float = TIMEOUT,
    what: str | Callable[[], str] = "the condition",
    *,
    interval: float | None = None,
) -> float:
    """Poll until `condition()` is true, and return the elapsed time in seconds.

    `what` describes the condition in the error message. Pass a function to describe the state at the timeout.

    By default, each sleep lasts as long as the previous check, so that a slow check such as a command does
    not occupy a core. Pass a fixed `interval` if the returned time is a measurement.

    Raises:
        WaitTimeoutError: the condition is still false after `seconds`.
    """
    start = time.monotonic()
    while True:
        check_start = time.monotonic()
        with suppress(NotReadyError):
            if condition():
                return time.monotonic() - start
        now = time.monotonic()
        if now - start >= seconds:
            raise WaitTimeoutError(f"timed out after {seconds:g} s: {what() if callable(what) else what}")
        time.sleep(max(MIN_INTERVAL, now - check_start) if interval is None else interval)


async def eventually_async(
    condition: Callable[[], object], seconds: float = TIMEOUT, what: str = "the condition"
) -> None:
    """Poll until `condition()` is true. The condition may be a plain function or an async function.

    Raises:
        trio.TooSlowError: the condition is still false after `seconds`.
    """
    import trio  # the container image build imports this module without the virtual environment

    with trio.move_on_after(seconds):
        while True:
            result = condition()
            if await result if inspect.isawaitable(result) else result:
                return
            await trio.sleep(ASYNC_INTERVAL)
    raise trio.TooSlowError(f"timed out after {seconds:g} s: {what}")


class Retry:
    """Repeats a block until all its assertions hold in one attempt. Under Trio, use `async for`.

        for attempt in Retry():
            with attempt:
                status = balancer.status()
                assert "web-2" in status

    A missing key or index also fails an attempt. After `seconds`, the last attempt's error is raised.
    """

    def __init__(self, seconds: float = TIMEOUT) -> None:
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds
        self._has_passed = False
        self._delay = 0.0

    def __iter__(self) -> Iterator[AbstractContextManager[None]]:
        while not self._has_passed:
            time.sleep(self._delay)
            yield self._attempt()

    def __aiter__(self) -> "Retry":
        return self

    async def __anext__(self) -> AbstractContextManager[None]:
        import trio

        if self._has_passed:
            raise StopAsyncIteration
        await trio.sleep(self._delay)
        return self._attempt()

    @contextmanager
    def _attempt(self) -> Iterator[None]:
        start = time.monotonic()
        try:
            yield
        except (AssertionError, LookupError, NotReadyError) as error:
            if start >= self._deadline:
                error.add_note(f"retried for {self._seconds:g} s")
                raise
            self._delay = max(MIN_INTERVAL, time.monotonic() - start)
        else:
            self._has_passed = True
