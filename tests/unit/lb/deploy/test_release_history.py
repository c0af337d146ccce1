"""Which faults are blamed on a release, by the stop of a release and by the soak."""

import pytest

from gossip.deploy.soak import Soak
from gossip.drain.hold_query import Question
from gossip.drain.holds import Phase
from lb.deploy.release_history import PROVING_TIME
from lb.policy.rotation import Cause
from lb.policy.view import AttemptCounters
from tests.unit.lb.queries.harness import DOWN, MAINTENANCE, UP, WEB, Balancer

V1, V2 = WEB | {"rel.web": "v1"}, WEB | {"rel.web": "v2"}
DEPLOY = "x:v2"


def stopped(balancer):
    return [each.release for each in balancer.stopped_releases()]


def serve_for(balancer, seconds):
    for wait in (0, seconds):
        balancer.wait(wait)
        snapshot = balancer.snapshot()
        for backend in snapshot.unproven_backends():
            snapshot.record_releases(backend)


def install_v2(balancer, name):
    balancer.turn(name, DEPLOY)
    balancer.show(name, MAINTENANCE)
    balancer.retag(name, {**balancer.tags(name), **V2})
    balancer.hold(name, Phase.CHECKING, DEPLOY)
    balancer.show(name, UP)


def soak_of_a(balancer, traffic):
    soak = Soak()
    soak.add({"lb": balancer.ask("a", Question.USE, DEPLOY)})
    traffic()
    soak.add({"lb": balancer.ask("a", Question.USE, DEPLOY)})
    return soak


@pytest.mark.parametrize("fault", [lambda b, name: b.show(name, DOWN), lambda b, name: b.serve(name, 50, 50)])
@pytest.mark.parametrize(("seconds", "releases"), [(PROVING_TIME - 1, ["v1"]), (PROVING_TIME, [])])
def test_a_release_that_has_served_well_is_not_blamed_for_an_outage(fault, seconds, releases):
    balancer = Balancer(0, {"a": V1, "b": V1})
    serve_for(balancer, seconds)
    for name in "ab":
        fault(balancer, name)
    serve_for(balancer, 1)
    assert stopped(balancer) == releases


@pytest.mark.parametrize(("down", "releases"), [("a", ["v2"]), ("b", []), ("abc", [])])
def test_in_mid_rollout_only_the_new_release_is_blamed_and_only_for_its_own_fault(down, releases):
    balancer = Balancer(0, dict.fromkeys("abc", V1))
    serve_for(balancer, PROVING_TIME)
    balancer.retag("a", V2)
    serve_for(balancer, PROVING_TIME)
    for name in down:
        balancer.show(name, DOWN)
    assert stopped(balancer) == releases


def test_a_new_release_is_not_blamed_while_the_other_releases_are_down_too():
    balancer = Balancer(2, {"a": V2})
    serve_for(balancer, 1)
    for name in "ab":
        balancer.show(name, DOWN)
    assert stopped(balancer) == []


def test_an_ejection_stops_a_release_in_mid_rollout():
    balancer = Balancer(3, {"a": V2})
    balancer.exclude(Cause.EJECTED, ("a", "web", ""))
    assert stopped(balancer) == ["v2"]


def test_the_history_forgets_hosts_that_are_no_longer_members():
    balancer = Balancer(0, {"a": V1})
    serve_for(balancer, PROVING_TIME)
    assert not balancer.snapshot().unproven_backends()
    balancer.queries.history.retain(())
    assert balancer.snapshot().unproven_backends() == {"web"}


@pytest.mark.parametrize(
    ("release", "before", "after", "is_rejected"),
    [(V1, 0, 30, True), (V1, 95, 95, False), (V1, 200, 200, True), (V2, 100, 120, True)],
)
def test_an_only_host_is_compared_with_its_previous_release_if_that_worked(
    release, before, after, is_rejected
):
    balancer = Balancer(0, {"a": release})
    balancer.serve("a", 200, before)
    install_v2(balancer, "a")
    assert bool(soak_of_a(balancer, lambda: balancer.serve("a", 200, after)).rejection()) is is_rejected
    balancer.hold("a", None, DEPLOY)
    assert bool(stopped(balancer)) is is_rejected


def test_a_soak_does_not_compare_a_release_with_itself():
    balancer = Balancer(0, {"a": V1, "b": V2, "c": V2, "d": V1})
    install_v2(balancer, "a")
    soak = soak_of_a(balancer, lambda: [balancer.serve(name, 100, 30 * (name != "d")) for name in "abcd"])
    assert "against 0 of 100" in soak.rejection()


@pytest.mark.parametrize("attempts", [AttemptCounters(20, retried=20), AttemptCounters(20, client_aborts=20)])
def test_a_soak_counts_attempts_that_were_retried_or_abandoned(attempts):
    balancer = Balancer(2)
    install_v2(balancer, "a")
    soak = soak_of_a(balancer, lambda: (balancer.show("a", UP, attempts=attempts), balancer.serve("b", 40)))
    assert "20 of 20" in soak.rejection()
