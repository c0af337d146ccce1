"""The connections of a hung server are closed in a few batches, on virtual time."""

import pytest
import trio

from lb.haproxy.failover.connections import BATCH_INTERVAL, _end_in_batches


@pytest.mark.trio
@pytest.mark.parametrize(
    ("count", "reopened", "sizes"),
    [(0, 0, []), (10, 0, [10]), (25, 0, [10, 10, 5]), (101, 0, [21] * 4 + [17]), (100, 20, [20] * 6)],
)
async def test_batches_are_even_and_end_although_connections_keep_coming(
    autojump_clock, count, reopened, sizes
):
    batches = []

    async def find() -> list[int]:
        return list(range(count - sum(size - reopened for _, size in batches)))

    async def end(batch: list[int]) -> None:
        batches.append((trio.current_time(), len(batch)))

    await _end_in_batches(find, end)
    assert batches == [(pytest.approx(number * BATCH_INTERVAL), size) for number, size in enumerate(sizes)]
