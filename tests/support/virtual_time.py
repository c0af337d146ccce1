"""A virtual clock that does not advance while a task waits for a worker thread.

pytest-trio's `autojump_clock` counts such a task as idle, and jumps to the next deadline. So a timeout can
expire before the thread has finished.
"""

from math import inf

import pytest
import trio
from trio.testing import MockClock


def clock_that_waits_for_threads(monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """Return a clock that jumps to the next deadline when all tasks are idle and none waits for a thread."""
    clock = MockClock(autojump_threshold=0)
    run_sync = trio.to_thread.run_sync
    waiting_tasks = 0

    async def run_with_stopped_clock(*arguments, **options):
        nonlocal waiting_tasks
        waiting_tasks += 1
        clock.autojump_threshold = inf
        try:
            return await run_sync(*arguments, **options)
        finally:
            waiting_tasks -= 1
            if not waiting_tasks:
                clock.autojump_threshold = 0

    monkeypatch.setattr(trio.to_thread, "run_sync", run_with_stopped_clock)
    return clock
