"""Virtual time that stands still while a worker thread runs.

Trio's own `autojump_clock` takes a task that waits for a thread as idle. So a timeout races the thread, and
wins on a busy machine.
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
