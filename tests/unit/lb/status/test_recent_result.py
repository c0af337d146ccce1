"""An expensive result is reused for five seconds."""

import pytest
import trio

from gossip.errors import LocalProtocolError
from lb.status.reporter import RecentResult

pytestmark = pytest.mark.trio


async def test_result_is_computed_again_after_five_seconds_or_on_request(autojump_clock):
    async def compute() -> float:
        return trio.current_time()

    recent, results = RecentResult(compute, -1.0), []
    for now in (0, 4, 5, 9, 10, 11):
        await trio.sleep_until(now)
        results.append(await recent.get())
    assert results == [0, 0, 5, 5, 10, 10]
    assert await recent.get(max_age=0) == 11


async def test_initial_result_is_returned_while_too_many_queries_are_running():
    async def compute() -> str:
        raise LocalProtocolError("too many queries")

    assert await RecentResult(compute, "initial").get() == "initial"
