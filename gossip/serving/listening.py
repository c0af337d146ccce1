"""Registers a callback for the duration of a block."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

Listener = TypeVar("Listener")


@contextmanager
def listening(listeners: list[Listener], listener: Listener) -> Iterator[None]:
    """Keep `listener` in `listeners` until the block ends."""
    listeners.append(listener)
    try:
        yield
    finally:
        listeners.remove(listener)
