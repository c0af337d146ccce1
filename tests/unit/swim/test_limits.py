"""Pins the values of SWIM's limits, which their docstrings justify. Other tests check their effect."""

import pytest

from gossip.swim import incarnation, node, path_check, probe, reclaim, state, timers


@pytest.mark.parametrize(
    ("limit", "number"),
    [
        (timers.MAX_STALE_ENTRIES, 64),
        (incarnation.RISE_WINDOW, 60.0),
        (incarnation.MAX_STEP, 4),
        (incarnation.LAST_INCARNATION, 4294967294),
        (node.MAX_REPORTED_ROWS, 16),
        (node.MAX_QUEUED_MESSAGES, 65_536),
        (path_check.MAX_PATH_CHECKS, 32),
        (probe.MAX_REASON_LENGTH, 200),
        (reclaim.PINGS_IF_ALIVE, 5),
        (reclaim.RETRY_AFTER, 2.0),
        (reclaim.CLAIM_LIFETIME, 60.0),
        (state.EVICTION_INTERVAL, 0.1),
        (state.MAX_FORMER_ADDRESSES, 8),
    ],
)
def test_limit_has_its_documented_value(limit, number):
    assert limit == number
