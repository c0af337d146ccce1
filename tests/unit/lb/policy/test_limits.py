"""Numbers of the policy that other tests only name, so that none changes unseen."""

import pytest

from lb.policy import reconciler, rules, server_set
from lb.policy.health import Health


@pytest.mark.parametrize(
    ("limit", "number"),
    [
        (reconciler.RECENT_FAILURE_TIME, 300.0),
        (server_set.POLL_INTERVAL, 0.25),
        (server_set.NAME_CONFLICT_MEMORY, 600.0),
        (server_set.SLOW_POLL_INTERVAL, 1.0),
        (server_set.WARN_AFTER, 5.0),
        (rules.CONFIRMATION_TIME, {Health.REFUSED: 0.0, Health.DOWN: 30.0, Health.UNCHECKED: 60.0}),
        (rules.FIRST_CHECK_TIME, 5.0),
        (rules.STOP_TIME, 2.0),
    ],
)
def test_a_limit_is_the_number_that_was_chosen(limit, number):
    assert limit == number
