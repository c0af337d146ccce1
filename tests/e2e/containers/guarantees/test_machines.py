"""The guarantees in deploy/README.md about lost and drained machines. Each recipe's tests share a site."""

import time
from collections.abc import Iterator

import pytest

from tests.e2e.containers.guarantees.machines import (
    CLIENT_TIMEOUT,
    REDUNDANT_RECIPES,
    Machine,
    Redundant,
    RedundantKubernetes,
)
from tests.e2e.containers.rig import NEEDS_RIG
from tests.e2e.containers.swarm import wait_until
from tests.support.load import Http, Traffic

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc"),
    pytest.mark.timeout(1800),
]

REQUESTS = [Traffic(method, 5, Http(method, port=80)) for method in ("GET", "POST")]
SLOW_POSTS = Traffic("POST of 7 s", 1, Http("POST", "/report.json", port=80))
SAMPLE = 40
"""Enough requests to reach every server through every load balancer."""


@pytest.fixture(scope="module", params=REDUNDANT_RECIPES)
def recipe(request) -> Iterator[Redundant]:
    made = REDUNDANT_RECIPES[request.param]()
    with made.boot(request):
        made.start()
        made.wait_for_rotation()
        yield made


@pytest.fixture(params=["application", "balancer"])
def machine(request, recipe) -> Machine:
    return recipe.choose(has_balancer=request.param == "balancer")


def test_replicas_start_on_different_machines(recipe):
    assert len(recipe.server_machines()) == recipe.replicas
    assert len(recipe.balancer_machines()) == 2


def test_machine_that_vanishes_and_returns_fails_only_its_open_requests(recipe, machine, show):
    with recipe.load(REQUESTS, avoided=machine, max_stall=CLIENT_TIMEOUT) as load:
        load.wait_for(SAMPLE)
        before_cut = time.time()
        with recipe.cut_off(machine):
            after_cut = time.time()
            wait_until(lambda: recipe.is_lost(machine), "the loss is noticed")
            load.wait_for(SAMPLE)
        wait_until(lambda: not recipe.is_lost(machine), "the return is noticed")
        recipe.wait_for_rotation()
        load.wait_for(SAMPLE)
    show(load)
    assert [each for each in load.failures if each.ended < before_cut or each.sent > after_cut] == []


def test_drained_machine_fails_no_request(recipe, machine, show):
    with recipe.load_in_maintenance([*REQUESTS, SLOW_POSTS], machine) as load:
        load.wait_for(SAMPLE)
        recipe.maintain(machine)
        recipe.wait_for_rotation()
        load.wait_for(SAMPLE)
    show(load)
    assert not load.failures


def test_servers_can_be_spread_again(recipe):
    recipe.spread()
    recipe.wait_for_rotation()
    assert len(recipe.server_machines()) == recipe.replicas


def test_restart_of_the_load_balancers_behind_a_provider_fails_no_request(recipe, show):
    if not isinstance(recipe, RedundantKubernetes):
        pytest.skip("only Kubernetes warns a provider before a load balancer stops")
    with recipe.load_in_maintenance([*REQUESTS, SLOW_POSTS]) as load:
        recipe.site.replace_balancers()
        recipe.wait_for_rotation()
        load.wait_for(SAMPLE)
    show(load)
    assert not load.failures
    assert len(recipe.balancer_machines()) == 2


def test_deleted_pod_of_a_returning_node_serves_unless_it_is_drained(recipe):
    if not isinstance(recipe, RedundantKubernetes):
        pytest.skip("only the page for Kubernetes has this remedy")
    site, node = recipe.site, recipe.choose(has_balancer=False)
    pod = next(pod for pod, name in site.pod_nodes("web").items() if name == node.name)
    (example,) = site.blocks("Survive a lost node")
    drain = example.replace(example.split()[-1], pod)

    def is_alive() -> bool:
        return pod in recipe.on_balancer("gossip members -status alive")

    def serves() -> bool:
        with recipe.load(REQUESTS) as load:
            return any(pod.encode() in each.body for each in load.wait_for(2 * SAMPLE))

    node.kill("kubelet")
    try:
        with recipe.cut_off(node):
            site.type(f"kubectl delete pod --force {pod}")
            wait_until(lambda: not is_alive(), "the pod's agent has failed")
            site.type(drain)
        wait_until(is_alive, "the pod's agent is back")
        assert not serves()
        site.type(drain.replace("drain", "undrain"))
        wait_until(serves, "the deleted pod serves")
        site.type(drain)
        wait_until(lambda: not serves(), "the running pod is drained")
    finally:
        site.start_kubelet(node)
    recipe.wait_for_rotation()
