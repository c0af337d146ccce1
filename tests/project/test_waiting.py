"""`Retry` passes only if one attempt passes, so it cannot hide a failed assertion."""

import pytest

from tests.support.waiting import Retry


def test_block_is_repeated_until_it_passes():
    values = iter([{}, {"state": "DOWN"}, {"state": "UP"}, {"state": "unread"}])
    for attempt in Retry():
        with attempt:
            assert next(values)["state"] == "UP"
    assert list(values) == [{"state": "unread"}]


@pytest.mark.parametrize(("value", "error"), [({"state": "DOWN"}, AssertionError), ({}, KeyError)])
def test_last_error_is_raised_after_the_timeout(value, error):
    def wait():
        for attempt in Retry(0.01):
            with attempt:
                assert value["state"] == "UP"

    with pytest.raises(error, match="retried for"):
        wait()


@pytest.mark.trio
async def test_async_block_is_repeated_until_it_passes_or_times_out():
    async def wait_for_up(values, seconds):
        async for attempt in Retry(seconds):
            with attempt:
                assert values.pop() == "UP"

    await wait_for_up(["UP", "DOWN"], 60)
    with pytest.raises(AssertionError, match="retried for"):
        await wait_for_up(["DOWN"] * 100, 0.01)
