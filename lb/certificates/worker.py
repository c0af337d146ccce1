"""What the certificates need from HAProxy."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple


class Worker(NamedTuple):
    """HAProxy's current worker."""

    ask: Callable[[str], Awaitable[str]]  # sends a Runtime API command, and raises `GossipError` on failure
    wait_until_idle: Callable[[], Awaitable[None]]  # returns when no reload is in progress
    config: Callable[[], bytes | None]  # the configuration that the worker runs, if that is known
