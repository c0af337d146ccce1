"""The availability and routing invariants hold on generated sites, and they detect a broken policy."""

import pytest

from gossip.sim.actions import OperatorCommand, Partition
from gossip.sim.scenario import Scenario, read_scenario
from lb.policy import last_servers, server_set
from lb.sim.availability import AVAILABILITY, was_avoidable
from lb.sim.available_servers import AvailableServers, Expectation
from lb.sim.change_invariants import LAST_SERVER
from lb.sim.generator import generate
from lb.sim.haproxy import SimulatedRequest
from lb.sim.roles import BACKEND, BALANCER, CONTAINER_HOST, POOL
from lb.sim.routing import RIGHT_SERVICE
from lb.sim.servers import ServerProcess
from tests.unit.lb.sim.harness import FOUND, play, without_wait

SEEDS = range(9)


@pytest.mark.parametrize("seed", [*SEEDS, *(pytest.param(seed, marks=pytest.mark.system) for seed in FOUND)])
def test_no_request_fails_on_a_generated_site(seed):
    failure, balancers = play(generate(seed, 64))
    assert failure is None, failure.detail
    assert balancers.counts()["requests"] > 200


@pytest.mark.system
def test_availability_invariant_fails_if_the_last_server_may_be_drained(monkeypatch):
    monkeypatch.setattr(server_set, "keep_last", lambda *_: set())
    failures = [play(without_wait(generate(seed, 64)))[0] for seed in SEEDS]
    assert {failure.rule for failure in failures if failure} <= {AVAILABILITY, LAST_SERVER}
    assert AVAILABILITY in {failure.rule for failure in failures if failure}


@pytest.mark.parametrize("died_at", [14.2, 2.0], ids=["just now", "and is silent since"])
def test_no_other_backend_responds_when_a_container_reuses_a_dead_containers_address(died_at):
    orders = {12.0: "replace n4 0 0 n1", died_at: "kill n1 30 0"}
    silence = [Partition(at=died_at, one=("n1",), lasts=25.0)] if died_at < 12.0 else []
    pools = {"n1": "web", "n2": "web", "n3": "web", "n4": "api"}
    site = Scenario(
        nodes=5,
        start="agreed",
        seeds=3,
        duration=30.0,
        tags={"n0": BALANCER} | {name: BACKEND | {POOL: pool} for name, pool in pools.items()},
        acts=(*silence, *(OperatorCommand(at=at, what=what) for at, what in sorted(orders.items()))),
    )
    failure, _ = play(site)
    assert failure is None, failure.detail


REUSES = {
    "container, labelled": ("stop-container n2 32768", "start-container n2 32768 admin"),
    "container, unlabelled": ("stop-container n2 32768", "start-container n2 32768 unlabelled"),
    "another application on the port": ("switch n1 api 1",),
    "no agent at the address": ("reuse n1 3 10",),
}


def site_with(orders):
    acts = [OperatorCommand(at=1.0, what="start-container n2 32768 shop")]
    acts += [OperatorCommand(at=10.0 + number, what=what) for number, what in enumerate(orders)]
    tags = {"n0": BALANCER, "n1": BACKEND | {POOL: "web"}, "n2": CONTAINER_HOST}
    return Scenario(nodes=3, start="agreed", duration=25.0, tags=tags, acts=tuple(acts))


@pytest.mark.parametrize("orders", REUSES.values(), ids=REUSES)
def test_the_last_server_gets_no_requests_after_another_service_took_its_address(orders):
    failure, _ = play(site_with(orders))
    assert failure is None, failure.detail


@pytest.mark.parametrize("orders", REUSES.values(), ids=REUSES)
def test_the_routing_invariant_fails_if_the_last_server_is_kept_at_a_reused_address(orders, monkeypatch):
    for module in (server_set, last_servers):
        monkeypatch.setattr(module, "is_abandoned", lambda *_: False)
    monkeypatch.setattr(server_set.ServerSet, "_find_replaced", lambda *_: {})
    failure, _ = play(site_with(orders))
    assert failure.rule == RIGHT_SERVICE


def test_readded_server_gets_time_to_take_over_from_a_killed_server():
    old, new = ServerProcess("n1", "web", 0.0), ServerProcess("n2", "web", 9.0)
    found = {("10.0.0.1", 80): (old, Expectation.WANTED)}
    available = AvailableServers("n0", lambda: found)
    available.update(0.0)
    found |= {("10.0.0.2", 80): (new, Expectation.WANTED)}
    available.update(9.0)
    found |= {("10.0.0.1", 80): (old, Expectation.UNKNOWN)}  # its agent restarts
    available.update(10.0)
    found |= {("10.0.0.1", 80): (old, Expectation.WANTED)}
    available.update(10.5)
    del found["10.0.0.2", 80]
    request = SimulatedRequest(1, "web", 10.6, 0.0, is_idempotent=True, on_end=lambda *_: None)
    available.update(10.6)
    assert not was_avoidable(request, "503: no server", available)
    request.since = 15.0
    request.addresses = [("10.0.0.2", 80)]  # a failed attempt is no excuse
    available.update(15.0)
    assert was_avoidable(request, "503: no server", available)


def test_generated_site_survives_a_round_trip_through_text():
    for seed in range(50):
        scenario = generate(seed, 64)
        assert read_scenario(scenario.text()) == scenario


def test_site_has_at_most_the_allowed_number_of_hosts():
    assert max(generate(seed, 4).nodes for seed in range(50)) == 4


def test_server_that_arrives_while_the_balancer_is_down_is_not_expected_to_serve_yet():
    old, new = ServerProcess("n1", "web", 0.0), ServerProcess("n2", "web", 9.0)
    found = {("10.0.0.1", 80): (old, Expectation.WANTED)}
    available = AvailableServers("n0", lambda: found)
    available.update(0.0)
    found |= {("10.0.0.2", 80): (new, Expectation.WANTED)}
    available.update(9.0)
    del found["10.0.0.1", 80]
    available.update(9.5)
    # the load balancer stops before it has added the server
    found |= {("10.0.0.2", 80): (new, Expectation.UNKNOWN)}
    available.update(10.0)
    request = SimulatedRequest(1, "web", 20.0, 0.0, is_idempotent=True, on_end=lambda *_: None)
    available.update(20.0)
    assert not was_avoidable(request, "503: no server", available)
    found |= {("10.0.0.2", 80): (new, Expectation.WANTED)}
    available.update(30.0)
    request.since = 33.0
    available.update(33.0)
    assert was_avoidable(request, "503: no server", available)


@pytest.mark.parametrize(
    ("cut_off", "at", "lasts", "others"),
    [
        (("n2",), 16.0, 15.0, ("n1",)),
        (("n2", "n3", "n4", "n5", "n6"), 8.0, 50.0, ("n1",)),
        (("n2",), 8.0, 50.0, ()),
    ],
    ids=["for a short time", "most of the cluster", "the last server"],
)
def test_server_without_an_agent_serves_again_after_a_network_outage(cut_off, at, lasts, others):
    healed = at + lasts
    acts = [OperatorCommand(at=8.0, what=f"kill-agent {name} 600") for name in cut_off]
    acts += [Partition(at=at, one=cut_off, lasts=lasts)]
    acts += [OperatorCommand(at=healed + 3.0, what=f"kill {name} 600 0") for name in others]
    tags = {"n0": BALANCER} | dict.fromkeys(("n2", *others), BACKEND | {POOL: "web"})

    def failed_until(end):
        site = Scenario(nodes=7, start="agreed", duration=end, tags=tags, acts=tuple(acts))
        failure, balancers = play(site)
        assert failure is None, failure.detail
        return balancers.counts()["failed for lack of a server"]

    assert failed_until(healed + 15.0) == failed_until(healed + 5.0)
