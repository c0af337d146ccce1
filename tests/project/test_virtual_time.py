"""A test on virtual time does not depend on how long a thread takes."""

import time

import pytest
import trio


@pytest.mark.trio
async def test_virtual_time_passes_only_after_the_last_thread_has_ended(autojump_clock):
    async with trio.open_nursery() as nursery:
        for seconds in (0, 0.05):
            nursery.start_soon(trio.to_thread.run_sync, time.sleep, seconds)
        await trio.sleep(1)
        assert not nursery.child_tasks
