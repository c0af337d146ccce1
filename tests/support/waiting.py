"""Wait for a condition instead of sleeping: `eventually` blocks, `eventually_async` runs under Trio.

A timeout only ends a test that is broken. Choose it generously, so that a busy machine does not reach it.
"""

import inspect
import socket
import time
from collections.abc import Callable
from contextlib import suppress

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
    seconds: float = 60.0,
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
    condition: Callable[[], object], seconds: float = 20.0, what: str = "the condition"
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
