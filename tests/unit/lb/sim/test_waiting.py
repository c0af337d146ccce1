"""With ``wait_for_server``, requests outlast a crash, and reach only their own application."""

from random import Random

import pytest
from msgspec.structs import replace

from gossip.sim.actions import Crash, LeaveCluster
from gossip.sim.network import Conditions
from gossip.sim.run import ScenarioRun
from lb.policy import last_servers
from lb.policy.traffic.identity import UnverifiedServers
from lb.sim.availability import AVAILABILITY
from lb.sim.deploy_generator import generate_any
from lb.sim.fleet import BalancerFleet
from lb.sim.haproxy import ABANDONED, SimulatedHAProxy
from lb.sim.roles import is_balancer
from lb.sim.routing import NOT_LEAVING, OWN_APPLICATION
from tests.unit.lb.sim import deploy_scenarios
from tests.unit.lb.sim.harness import play
from tests.unit.lb.sim.waiting_scenarios import AT, NEVER, WAIT, WAITS, balancer_after, order, seeds, site


def exchange(seed):
    """Return a site whose two services crash, and then return at each other's addresses."""
    rng = Random(f"exchange/{seed}")
    pools = ("web", "api", *rng.sample(("web", "web", "api", "api", None), k=rng.choice((0, 0, 1, 3))))
    names = [f"n{number}" for number, pool in enumerate(pools, 1) if pool]
    crashed = names if rng.random() < 0.7 else names[:2]
    is_silent, is_renamed = rng.random() < 0.5, rng.random() < 0.5
    acts = [Crash(at=round(AT + rng.random() * 0.3, 2), node=name, machine=is_silent) for name in crashed]
    downtime = 0.3 + rng.choice((2.0, 8.0, 8.0, 20.0)) * rng.random()
    for name, other in zip(crashed, crashed[1:] + crashed[:1], strict=True):
        new_name, late = f"new-{name}" if is_renamed else name, rng.choice((0, 0.5, 3, NEVER))
        acts.append(order(downtime + rng.random(), f"take-over {name} {other} {new_name} {late}"))
    if disturbance := rng.choice((None, None, None, "reload n0", "kill n0 0.5 0", "drain n1")):
        acts.append(order(rng.random() * (downtime + 2), disturbance))
    network = Conditions(loss=rng.choice((0.0, 0.0, 0.1)))
    return site(*acts, pools=pools, seed=seed, profile=rng.choice(("lan", "local")), network=network)


def with_waits(scenario):
    tags = {names: each | WAITS if is_balancer(each) else each for names, each in scenario.tags.items()}
    return replace(scenario, tags=tags)


def crashes(*, is_silent=False):
    return [Crash(at=AT, node=name, machine=is_silent) for name in ("n1", "n2")]


@pytest.mark.parametrize("seed", seeds(6, 400))
def test_invariants_hold_when_services_exchange_their_addresses(seed):
    assert balancer_after(exchange(seed)).clients.sent > 200


@pytest.mark.parametrize("seed", seeds(2, 200))
def test_invariants_hold_on_a_generated_site_that_waits(seed):
    assert balancer_after(with_waits(generate_any(seed, 64))).clients.sent > 100


EXCHANGES = {
    "same names": ("take-over n1 n2 n1 1", "take-over n2 n1 n2 1"),
    "new names": ("take-over n1 n2 n3 1", "take-over n2 n1 n4 1"),
    "agentless": (f"take-over n2 n1 n2 {NEVER}", "take-over n1 n2 n1 1"),
}


@pytest.mark.parametrize("orders", EXCHANGES.values(), ids=EXCHANGES)
def test_after_a_total_crash_only_the_identity_rule_keeps_waiting_requests_apart(orders, monkeypatch):
    scenario = replace(site(*crashes(), *(order(4, each) for each in orders)), duration=AT + WAIT)
    assert balancer_after(scenario).waited > 20
    monkeypatch.setattr(UnverifiedServers, "update", lambda *_: None)
    assert play(scenario)[0].rule == OWN_APPLICATION


@pytest.mark.parametrize("is_silent", [False, True])
def test_requests_outlast_a_crash_although_haproxy_is_reloaded_meanwhile(is_silent):
    orders = order(4.5, "reload n0"), order(7, "take-over n1 n1 n1 0"), order(7, "take-over n2 n2 n2 0")
    balancer = balancer_after(site(*crashes(is_silent=is_silent), *orders))
    assert balancer.waited > 50
    assert balancer.clients.undelivered == 0


@pytest.mark.parametrize("disturbance", ["reload n0", "kill n0 1 0", f"kill n0 {NEVER} 0"])
def test_an_application_whose_agent_stays_dead_serves_again(disturbance):
    scenario = site(*crashes(), order(3, disturbance), order(6, f"take-over n1 n1 n1 {NEVER}"))
    assert balancer_after(scenario).haproxy.is_serving("web")


def test_clients_may_give_up_only_while_no_server_works(monkeypatch):
    scenario = site(order(0, "client-timeout 2"), *crashes(), order(4, "take-over n1 n1 n1 0"))
    scenario = replace(scenario, duration=AT + WAIT)
    assert balancer_after(scenario).clients.abandoned > 50

    def hold_all(haproxy, request):
        haproxy._waiting.hold(request)

    monkeypatch.setattr(SimulatedHAProxy, "is_serving", lambda *_: False)
    monkeypatch.setattr(SimulatedHAProxy, "send", hold_all)
    failure, _ = play(replace(site(order(-AT, "client-timeout 2")), duration=AT))
    assert (failure.rule, ABANDONED in failure.detail) == (AVAILABILITY, True)


def test_a_leaving_server_gets_no_waiting_request(monkeypatch):
    scenario = site(LeaveCluster(at=AT, node="n1", drain=2 * WAIT))
    assert balancer_after(scenario).waited == 0

    def gives_up_after_a_second(server, _inputs, now):
        return now < server.changed_at + 1

    monkeypatch.setattr(last_servers, "_is_worse_than_waiting", gives_up_after_a_second)
    assert play(scenario)[0].rule == NOT_LEAVING


def test_a_leaving_server_gets_no_request_from_a_sticky_client():
    scenario = with_waits(deploy_scenarios.site(servers=2, duration=AT + 5))
    run = ScenarioRun(replace(scenario, acts=(LeaveCluster(at=AT, node="n1", drain=5.0),)))
    fleet, requests = BalancerFleet(run.cluster), []

    def record_requests():
        fleet.by_host["n0"].haproxy.on_request = lambda server: requests.append(
            (run.cluster.now, server.member)
        )

    run.cluster.observers.append(fleet)
    run.cluster.schedule.at(AT + 0.1, record_requests)
    assert run.run().failure is None
    assert {member for at, member in requests if at < AT + 5} == {"n2"}


def test_a_deploy_on_the_only_host_fails_no_request():
    scenario = deploy_scenarios.site("gossip-deploy n1 good 1 1", (20, "expect-deploys succeeded"), servers=1)
    balancer = balancer_after(with_waits(scenario))
    assert balancer.waited > 0
    assert balancer.clients.undelivered == 0


def test_a_restart_of_haproxy_and_the_end_of_the_wait_fail_the_waiting_requests():
    def failed(*orders):
        clients = balancer_after(site(order(0, "kill n1 5 0"), *orders)).clients
        assert clients.failed >= clients.undelivered
        return clients.undelivered

    assert failed() == 0
    assert failed(order(4, "restart-haproxy n0")) > 20
    assert failed(order(5.01, f"kill-server n1 {WAIT}")) > 20
