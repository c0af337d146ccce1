"""A server's history does not matter: once it is back, it is treated like a server that was never away."""

from itertools import product

import pytest

from lb.policy.health import Health
from lb.policy.rules import CONFIRMATION_TIME, FIRST_CHECK_TIME, VANISHED_TIME
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, changes, registration

SERVER = "web-1"
MEMBERS = (SERVER, "web-2", "web-3")


def report(lb, status, *registrations, **details):
    lb.set.observe([MemberObservation(SERVER, status, registrations, **details)], lb.now)
    lb.poll()


def fail(lb, health, *, has_second_opinion=True):
    lb.healths[SERVER] = health
    report(lb, FAILED, registration(SERVER), has_second_opinion=has_second_opinion)


def restart(lb):
    lb.observe(SERVER, LEAVING)
    lb.release(SERVER)


EVENTS = {
    "agent dies": lambda lb: fail(lb, Health.UP),
    "process dies": lambda lb: fail(lb, Health.REFUSED),
    "host vanishes": lambda lb: fail(lb, Health.DOWN),
    "link breaks": lambda lb: fail(lb, Health.DOWN, has_second_opinion=False),
    "restarts": restart,
    "leaves": lambda lb: lb.observe(SERVER, LEFT),
    "withdraws": lambda lb: report(lb, ALIVE),
    "reuses its port": lambda lb: report(lb, ALIVE, service_addresses={registration(SERVER).address}),
    "moves": lambda lb: report(lb, ALIVE, registration(SERVER, 99)),
}


def reaction(lb, event, seconds):
    """Return all that the load balancer does until the server has been back for a while."""
    start = lb.now
    lb.decisions.clear()
    EVENTS[event](lb)
    shown = lb.notes, lb.set.kept, lb.set.last_servers
    lb.advance(seconds)
    lb.healths.clear()
    lb.observe(SERVER, ALIVE)
    lb.advance(10.0)
    assert (lb.draining, lb.notes, lb.set.kept, lb.set.workload(lb.inputs)) == (set(), (), (), 0)
    return shown, [(round(at - start, 3), changes(each), dict(each.draining)) for at, each in lb.decisions]


@pytest.mark.parametrize("members", [MEMBERS[:1], MEMBERS])
@pytest.mark.parametrize("second", EVENTS)
def test_an_event_has_the_same_effect_after_any_other_event(members, second):
    expected = reaction(Balancer(*members), second, 1.0)
    for first, seconds in product(EVENTS, (0.125, 1.0)):
        lb = Balancer(*members, max_servers=len(members))
        reaction(lb, first, seconds)
        assert reaction(lb, second, 1.0) == expected, (first, seconds)


def test_a_second_failure_between_two_decisions_is_confirmed_anew():
    lb = Balancer(*MEMBERS)
    EVENTS["link breaks"](lb)
    lb.advance(CONFIRMATION_TIME[Health.DOWN] - 1)
    lb.set.observe([MemberObservation(SERVER, ALIVE, (registration(SERVER),))], lb.now)
    EVENTS["link breaks"](lb)
    lb.advance(5.0)
    assert SERVER in lb.servers


@pytest.mark.parametrize(
    ("first", "then", "stays"),
    [
        (Health.DOWN, Health.DOWN, False),
        (Health.UP, Health.DOWN, True),
        (Health.DRAINED, Health.DOWN, True),
        (Health.EXCLUDED, Health.DOWN, True),
        (Health.UNCHECKED, Health.UNCHECKED, True),
    ],
)
def test_a_host_has_vanished_only_if_its_check_failed_together_with_its_agent(first, then, stays):
    lb = Balancer(*MEMBERS)
    fail(lb, first)
    lb.advance(5.0)
    lb.healths[SERVER] = then
    lb.advance(VANISHED_TIME + 5.0)
    assert (SERVER in lb.servers) is stays


@pytest.mark.parametrize("event", EVENTS)
def test_only_a_failed_or_moving_server_is_reported_as_kept(event):
    lb = Balancer(*MEMBERS)
    EVENTS[event](lb)
    is_planned = event in ("restarts", "leaves", "withdraws", "reuses its port")
    assert lb.set.kept == (() if is_planned else (SERVER,))
    assert not lb.set.holds
    assert not lb.set.unseen


def test_a_cancelled_leave_or_a_new_weight_needs_no_new_check():
    lb = Balancer(SERVER, "web-2")
    lb.observe(SERVER, LEAVING)
    lb.observe(SERVER, ALIVE)
    lb.observe(SERVER, ALIVE, registration(SERVER, weight=5))
    lb.observe("web-2", LEAVING)
    assert lb.draining == {"web-2"}


def test_a_server_at_a_new_address_must_wait_for_its_first_check_again():
    lb, moved = Balancer(SERVER, "web-2"), registration(SERVER, 99)
    lb.answering = {moved.address}
    lb.observe(SERVER, ALIVE, moved)
    lb.healths[SERVER] = Health.UNKNOWN
    lb.observe("web-2", LEAVING)
    assert lb.draining == set()
    lb.advance(FIRST_CHECK_TIME + 1)
    assert lb.draining == {"web-2"}
