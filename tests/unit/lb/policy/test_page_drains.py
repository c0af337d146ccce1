"""How long a page cookie reaches a drained server."""

import pytest

from gossip.drain.holds import Kind, Phase
from lb.policy.holds import BackendTraits, wanted_states
from lb.policy.rotation import Cause
from tests.unit.lb.policy.harness import PAGES, leave
from tests.unit.lb.queries.harness import DOWN, DRAINED, MAINTENANCE, UP, Balancer

PLANNED = {
    "leave": leave,
    "deploy": lambda balancer: balancer.hold("a", Phase.DRAINING),
    "host drain": lambda balancer: balancer.hold("a", Phase.DRAINING, kind=Kind.DRAIN),
    "operator drain": lambda balancer: balancer.exclude(Cause.OPERATOR_DRAIN, "a"),
}


def closed(balancer):
    states = wanted_states(balancer.decisions.held(balancer.now), lambda _: BackendTraits(has_sessions=True))
    return {name.server for name in states.maintenance}


def grace_period(balancer):
    """Return the seconds until server a is closed, if the policy decides only when it asks to."""
    began = balancer.now
    while "a" not in closed(balancer) and balancer.now < began + 60:
        assert ("a", "web", "") in balancer.decisions.draining
        balancer.wait(balancer.decisions.next_deadline() - balancer.now)
    return round(balancer.now - began, 3)


@pytest.mark.parametrize("begin", PLANNED.values(), ids=PLANNED)
def test_planned_drain_has_one_grace_period(begin):
    balancer = Balancer(**PAGES)
    begin(balancer)
    balancer.wait(0.1)
    assert grace_period(balancer) == 4.9
    balancer.wait(1.0)
    assert closed(balancer) == {"a"}


def test_next_deploy_has_a_new_grace_period():
    balancer = Balancer(**PAGES)
    for _ in range(2):
        balancer.hold("a", Phase.DRAINING)
        assert grace_period(balancer) == 5
        balancer.hold("a", None)
        assert not closed(balancer)


@pytest.mark.parametrize("drain", ["leave", "deploy"])
def test_backend_without_the_key_has_no_grace_period(drain):
    balancer = Balancer(page_backends=frozenset({"api"}))
    PLANNED[drain](balancer)
    assert grace_period(balancer) == 0


@pytest.mark.parametrize("phase", [Phase.RUNNING, Phase.FAILED])
def test_unchecked_or_rejected_release_is_closed_at_once_and_also_while_it_leaves(phase):
    balancer = Balancer(**PAGES)
    balancer.hold("a", phase)
    assert grace_period(balancer) == 0
    leave(balancer)
    assert grace_period(balancer) == 0


def test_failed_health_check_ends_the_grace_period():
    balancer = Balancer(**PAGES)
    leave(balancer)
    balancer.show("a", DOWN)
    assert grace_period(balancer) == 0


@pytest.mark.parametrize(("drain", "wait", "period"), [("leave", 30, 0), ("deploy", 60, 5), ("deploy", 6, 1)])
def test_only_server_delays_waiting_requests_only_for_a_deploy(drain, wait, period):
    balancer = Balancer(1, waits={"web": wait}, **PAGES)
    PLANNED[drain](balancer)
    assert grace_period(balancer) == period


@pytest.mark.parametrize("stop_other", [lambda each: leave(each, "b"), lambda each: each.show("b", DOWN)])
def test_grace_period_ends_when_no_other_server_is_left(stop_other):
    balancer = Balancer(2, waits={"web": 30}, **PAGES)
    leave(balancer)
    stop_other(balancer)
    assert grace_period(balancer) == 0


def test_time_as_the_last_server_shortens_the_grace_period_of_a_leave():
    balancer = Balancer(2, **PAGES)
    balancer.show("b", DOWN)
    leave(balancer)
    balancer.wait(3.0)
    balancer.show("b", UP)
    assert grace_period(balancer) == 2


def test_unverified_server_is_closed_once_something_responds_at_its_address():
    balancer = Balancer(**PAGES)
    balancer.show("a", DOWN)
    balancer.exclude(Cause.UNVERIFIED, "a")
    assert not closed(balancer)
    for view in (DRAINED, MAINTENANCE):
        balancer.show("a", view)
        assert closed(balancer) == {"a"}


def test_operators_drain_keeps_the_health_checks_while_no_other_server_stays():
    balancer = Balancer(2, **PAGES)
    balancer.show("a", DOWN)
    PLANNED["operator drain"](balancer)
    assert closed(balancer) == {"a"}
    leave(balancer, "b")
    assert not closed(balancer)
    balancer.show("a", DRAINED)
    assert balancer.decisions.last_servers == {("a", "web", "")}


def test_ejected_server_keeps_its_health_checks():
    balancer = Balancer(**PAGES)
    balancer.exclude(Cause.EJECTED, "a")
    balancer.wait(10.0)
    assert not closed(balancer)


def test_snapshot_follows_the_sticky_backends():
    decisions = Balancer().decisions
    assert not decisions.snapshot.sticky_backends
    decisions.sticky_backends = frozenset({"web"})
    assert decisions.snapshot.sticky_backends == {"web"}
