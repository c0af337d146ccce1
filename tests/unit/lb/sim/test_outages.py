"""A failed server's time in maintenance, its return, and the sticky clients of a host that is cut off."""

from random import Random

import pytest

from gossip.sim.run import ScenarioRun
from lb.policy import absent_servers, rules
from lb.policy.holds import wanted_states
from lb.policy.view import ServerName
from lb.sim import balancer as simulated
from lb.sim.clients import Clients
from lb.sim.fleet import BalancerFleet
from tests.unit.lb.sim import deploy_scenarios
from tests.unit.lb.sim.waiting_scenarios import AT, NEVER, balancer_after, order, seeds, site

N1 = ServerName("web", "n1")
POOLS = "web", "web", None, None


def early_attempts(seed):
    """Return the attempts at n1 before it listens. Its agent returns earlier, while requests wait."""
    rng = Random(f"return/{seed}")
    down, warm = round(rng.uniform(14, 20), 1), round(rng.uniform(2, 4), 1)
    orders = order(0, f"kill n1 {down} {warm}"), order(down - rng.uniform(1, 3), f"kill n2 {NEVER} 0")
    run = ScenarioRun(site(*orders, pools=POOLS, seed=seed))
    fleet, attempts, absent = BalancerFleet(run.cluster), [], []

    def watch():
        haproxy = fleet.by_host["n0"].haproxy
        absent.extend(haproxy._worker.absent)
        haproxy.on_request = lambda server: attempts.append((run.cluster.now, server.full_name))

    run.cluster.observers.append(fleet)
    run.cluster.schedule.at(AT + down - 0.1, watch)
    assert run.run().failure is None
    assert absent == [N1]
    assert fleet.by_host["n0"].waited > 10
    assert fleet.by_host["n0"].clients.undelivered == 0
    return [at for at, name in attempts if name == N1 and at < AT + down + warm]


@pytest.mark.parametrize("seed", seeds(2, 100))
def test_waiting_requests_reach_a_server_that_returns_from_maintenance_only_once_it_listens(seed):
    assert early_attempts(seed) == []


def test_without_a_new_check_the_returning_server_gets_requests_too_early(monkeypatch):
    def without_check(held, traits):
        return wanted_states(held, traits)._replace(must_pass=frozenset())

    monkeypatch.setattr(simulated, "wanted_states", without_check)
    assert early_attempts(0)


@pytest.mark.system
@pytest.mark.parametrize(("margin", "absent"), [(-30, [N1]), (60, [])])
def test_a_failed_server_is_deleted_after_its_time_in_maintenance(margin, absent):
    orders = order(0, f"kill n1 {NEVER} 0"), order(absent_servers.KEEP_TIME + margin, "error-rate 0")
    assert list(balancer_after(site(*orders, pools=POOLS)).haproxy._worker.absent) == absent


@pytest.fixture
def moved(monkeypatch):
    """Collect the requests that another server than their cookie's has received."""
    requests, ended = [], Clients._ended

    def record(clients, request, reason):
        if request.cookie and request.sent_to and request.sent_to.key != request.cookie:
            requests.append(request)
        ended(clients, request, reason)

    monkeypatch.setattr(Clients, "_ended", record)
    return requests


def test_sticky_clients_outlast_a_short_outage_only_if_the_removal_waits(moved, monkeypatch):
    scenario = deploy_scenarios.site("isolate n1 7.5", servers=4, duration=AT + 15)
    balancer_after(scenario)
    assert moved == []
    monkeypatch.setattr(rules, "SESSION_TIME", rules.VANISHED_TIME)
    balancer_after(scenario)
    assert moved
