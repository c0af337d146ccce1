"""The simulated HAProxy reports server health as the real HAProxy does."""

import pytest

from lb.policy.health import Health
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.sim.haproxy import WorkerServer
from lb.sim.servers import ConnectFailure

[SERVER] = make_plan([Registration("web", "web-1", "10.0.0.1", 80, 100)], PlanConfig()).plan.servers


@pytest.mark.parametrize(
    ("checks", "ready", "drained"),
    [
        ([], Health.UNKNOWN, Health.IDLE),
        ([None], Health.UP, Health.DRAINED),
        ([ConnectFailure.REFUSED], Health.REFUSED, Health.REFUSED),
    ],
)
def test_drained_server_is_not_reported_as_plain_up(checks, ready, drained):
    server = WorkerServer(SERVER, is_up=True)
    for refusal in checks:
        server.record_check(refusal)
    assert server.reported_health is ready
    server.is_drained = True
    assert server.reported_health is drained
