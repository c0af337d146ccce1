"""A simulated site with sticky clients gives the policy the inputs that a real site does."""

from functools import partial

import pytest
from msgspec.structs import replace

from gossip.sim.run import ScenarioRun
from lb.policy.rotation import Cause
from lb.policy.traffic.inputs import Affinity
from lb.queries.open_queries import OUTDATED_TIME
from lb.sim.deploys import SOAK_TIME
from lb.sim.fleet import BalancerFleet
from lb.sim.haproxy import SimulatedRequest
from lb.sim.roles import SHUTDOWN_SESSIONS
from tests.unit.lb.sim.deploy_scenarios import site

OLD = "n1", "web", ""
ADMIT_AT = 5.0


def before_admit(*commands, **tags):
    """Return the run and the load balancer of a site on which n2 is about to replace n1."""
    scenario = site((ADMIT_AT, "gossip-admit n2 n1"), *commands, servers=2)
    run = ScenarioRun(replace(scenario, tags=scenario.tags | {"n0": scenario.tags["n0"] | tags}))
    fleet = BalancerFleet(run.cluster)
    run.cluster.observers.append(fleet)
    run.start()
    for act in scenario.acts:
        run.cluster.schedule.at(act.at, partial(run.perform, act))
    run.advance(ADMIT_AT - 0.1)
    return run, fleet.by_host["n0"]


def test_the_judge_knows_that_clients_are_sticky():
    _, balancer = before_admit()
    assert balancer._responder._monitor._rules["web"].affinity is Affinity.SESSION


@pytest.mark.parametrize("faults", [[], ["kill-server n2 99"], ["kill-agent n2 99"]], ids=str)
def test_old_server_is_outdated_during_the_soak_and_then_returns(faults):
    run, balancer = before_admit(*((ADMIT_AT + 4.5, fault) for fault in faults))
    run.advance(ADMIT_AT + 4)
    assert balancer.reconciler.draining == {OLD: Cause.OUTDATED}
    assert balancer.haproxy.is_disabled("n1")
    run.advance(ADMIT_AT + 2 * (SOAK_TIME + OUTDATED_TIME))
    assert OLD not in balancer.reconciler.draining
    assert not balancer.haproxy.is_disabled("n1")


def test_maintenance_that_could_abort_a_request_waits_until_the_server_is_idle():
    run, balancer = before_admit(**{SHUTDOWN_SESSIONS: "true"})
    request = SimulatedRequest(-1, "web", run.cluster.now, 4.5, is_idempotent=False, on_end=lambda *_: None)
    request.cookie = OLD
    balancer.haproxy.send(request)
    run.advance(ADMIT_AT + 4)
    assert balancer.reconciler.draining == {OLD: Cause.OUTDATED}
    assert not balancer.haproxy.is_disabled("n1")
    run.advance(ADMIT_AT + 9)
    assert balancer.haproxy.is_disabled("n1")
