"""Splits work on many items into batches, so that the agent keeps responding to probes in between."""

from collections.abc import Iterable
from itertools import islice
from typing import TypeVar

import trio

BATCH_SIZE = 250
"""Items per batch. A batch takes a few milliseconds if an item is a row of a table."""

Item = TypeVar("Item")


async def collect_in_batches(items: Iterable[Item]) -> list[Item]:
    """Return ``list(items)``, and let other tasks run after each full batch.

    Pass a lazy iterable that does the work, such as a generator. It must not iterate over a collection that
    another task may change.
    """
    iterator, collected = iter(items), list[Item]()
    while True:
        batch = list(islice(iterator, BATCH_SIZE))
        collected += batch
        if len(batch) < BATCH_SIZE:
            return collected
        await trio.lowlevel.checkpoint()
