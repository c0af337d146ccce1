"""Numbers of the policy that other tests only name, so that none changes unseen."""

import pytest

from lb.policy import reconciler, rules, server_set
from lb.policy.health import Health


@pytest.mark.parametrize(
    ("limit", "number"),
    [
        (reconciler.LOST_FOR, 300.0),
        (server_set.RECHECK, 0.25),
        (server_set.RIVAL_MEMORY, 600.0),
        (server_set.SLOW_RECHECK, 1.0),
        (server_set.SURPRISE, 5.0),
        (rules.AGREED_FOR, {Health.REFUSED: 0.0, Health.DOWN: 30.0, Health.UNCHECKED: 60.0}),
        (rules.CHECK_TIME, 5.0),
        (rules.STOP_TIME, 2.0),
    ],
)
def test_a_limit_is_the_number_that_was_chosen(limit, number):
    assert limit == number
