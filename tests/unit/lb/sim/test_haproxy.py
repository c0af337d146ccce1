"""The simulated HAProxy reports server health as the real HAProxy does."""

import pytest

from lb.policy.health import Health
from lb.policy.plan import PlanConfig, Registration, make_plan
from lb.sim.servers import ConnectFailure, Outcome
from lb.sim.worker_server import WorkerServer
from tests.unit.lb.sim.deploy_scenarios import site
from tests.unit.lb.sim.harness import play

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
    server = WorkerServer(SERVER, 0.0, is_up=True)
    for refusal in checks:
        server.record_check(refusal)
    assert server.reported_health is ready
    server.is_drained = True
    assert server.reported_health is drained


def attempts(*commands):
    """Return how the attempts at the servers n1 and n2 have ended, 6 s after `commands`."""
    failure, fleet = play(site(*commands, servers=2, duration=11.0))
    assert failure is None, failure.detail
    servers = fleet.by_host["n0"].haproxy._worker.servers
    return [servers[name, "web", ""].outcomes for name in ("n1", "n2")]


@pytest.mark.parametrize(
    ("behaviour", "outcome"),
    [("closes", Outcome.CLOSED), ("truncates", Outcome.TRUNCATED), ("stalls", Outcome.ABANDONED)],
)
def test_one_host_fails_behind_a_passing_check(behaviour, outcome):
    failing, healthy = attempts("client-timeout 3.5", f"fail-host n1 {behaviour} 9")
    assert failing[outcome] > 0
    assert set(healthy) == {Outcome.SUCCESS}


@pytest.mark.parametrize("fault", ["error-rate 0.5", "fail-database 0.2"])
def test_all_hosts_share_a_fault(fault):
    assert all(each[Outcome.ERROR] for each in attempts(*((5.0 + delay, fault) for delay in range(6))))
