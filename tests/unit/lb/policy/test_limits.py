"""Pins the policy's constants. Other tests use them by name and would not notice a change."""

import pytest

from lb.policy import partition, rules, server_set
from lb.policy.health import Health


@pytest.mark.parametrize(
    ("limit", "number"),
    [
        (partition.RECENT_FAILURE_TIME, 300.0),
        (server_set.POLL_INTERVAL, 0.25),
        (server_set.NAME_CONFLICT_MEMORY, 600.0),
        (server_set.SLOW_POLL_INTERVAL, 1.0),
        (server_set.WARN_AFTER, 5.0),
        (rules.CONFIRMATION_TIME, {Health.REFUSED: 0.0, Health.DOWN: 30.0, Health.UNCHECKED: 60.0}),
        (rules.FIRST_CHECK_TIME, 5.0),
        (rules.STALE_CHECK_TIME, 2.5),
        (rules.STOP_TIME, 3.5),
    ],
)
def test_constant_has_its_chosen_value(limit, number):
    assert limit == number
