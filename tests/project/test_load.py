"""The tests' load generator fails a test whose site stalls, although no request fails."""

import time
from contextlib import nullcontext

import pytest

from tests.support.load import Load, StallError, Traffic
from tests.support.waiting import eventually


def load_with_a_stall(seconds, **options):
    """Return a load whose one request succeeds after `seconds`."""

    async def send(_load, exchange):
        exchange.sent = time.time() - seconds

    return Load([], [Traffic("GET", 1 / 3600, send)], **options)


@pytest.mark.parametrize(
    ("seconds", "options", "fails"),
    [
        (0, {}, False),
        (20, {}, True),
        (20, {"timeout": 60}, True),
        (20, {"max_stall": 35}, False),
        (36, {"max_stall": 35}, True),
        (41, {"max_stall": 40, "timeout": 40}, False),
    ],
)
def test_stall_fails_the_test_unless_the_test_expects_it(seconds, options, fails):
    outcome = pytest.raises(StallError, match="1 requests waited for more than") if fails else nullcontext()
    with outcome, load_with_a_stall(seconds, **options) as load:
        eventually(lambda: load.exchanges)
    assert not load.failures


def test_stall_does_not_hide_the_error_of_the_test():
    def fail_under_load():
        with load_with_a_stall(20) as load:
            eventually(lambda: load.exchanges)
            raise KeyError

    with pytest.raises(KeyError):
        fail_under_load()
