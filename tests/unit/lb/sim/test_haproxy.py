"""The simulated HAProxy speaks of its servers as the real one does."""

import pytest

from lb.policy.health import Health
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.sim.haproxy import Listed
from lb.sim.web import ConnectFailure

[SERVER] = make_plan([Registration("web", "web-1", "10.0.0.1", 80, 100)], PlanConfig()).plan.servers


@pytest.mark.parametrize(
    ("checks", "ready", "drained"),
    [
        ([], Health.UNKNOWN, Health.IDLE),
        ([None], Health.UP, Health.DRAINED),
        ([ConnectFailure.REFUSED], Health.REFUSED, Health.REFUSED),
    ],
)
def test_a_drained_server_is_not_called_up(checks, ready, drained):
    server = Listed(SERVER, is_up=True)
    for refusal in checks:
        server.judge(refusal)
    assert server.verdict is ready
    server.is_drained = True
    assert server.verdict is drained
