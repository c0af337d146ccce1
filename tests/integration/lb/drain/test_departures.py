"""How long the last server of a backend waits, by who left before."""

import pytest
from msgspec.structs import replace

from lb.drain.drain_query import RETURN_TIME, Departures
from tests.unit.lb.policy.reconciler_harness import BACKEND, CLAIM, node, reconciler


@pytest.mark.parametrize(("later", "lonely"), [(0.1, set()), (RETURN_TIME, {"web"})])
def test_the_last_server_waits_for_one_that_left_before_it_was_in_the_file(later, lonely):
    decisions, departures, known = reconciler(), Departures(), node(**BACKEND)
    decisions.start_from([CLAIM], 0.0)
    decisions.begin(known, 0.0)
    (newcomer,), servers = known.members(), decisions.plan.servers
    departures.note(departures.admit(newcomer.name, servers, 5.0, 0.0), decisions, 0.0)
    assert departures.admit(CLAIM.member, servers, later + 5.0, later).lonely == lonely


def test_the_last_server_still_waits_for_the_one_before_when_it_leaves_a_second_time():
    decisions, departures = reconciler(), Departures()
    other = replace(CLAIM, member="other", port=CLAIM.port + 1)
    both, one = decisions.plan_for([CLAIM, other]).servers, decisions.plan_for([CLAIM]).servers
    departures.note(departures.admit(other.member, both, 5.0, 0.0), decisions, 0.0)
    departures.note(departures.admit(CLAIM.member, one, 7.0, 2.0), decisions, 2.0)
    assert departures.admit(CLAIM.member, one, 15.0, 10.0).lonely == set()


@pytest.mark.parametrize(("later", "lonely"), [(8.0, set()), (RETURN_TIME, {"web"})])
def test_after_a_restart_of_the_balancer_anybody_may_have_left_just_before(later, lonely):
    servers = reconciler().plan_for([CLAIM]).servers
    assert Departures(servers, 0.0).admit(CLAIM.member, servers, later + 5.0, later).lonely == lonely


def test_a_deploy_of_the_only_server_does_not_wait_because_the_balancer_has_restarted():
    servers = reconciler().plan_for([CLAIM]).servers
    assert Departures(servers, 0.0).admit(CLAIM.member, servers, 6.0, 1.0, b"*").lonely == {"web"}
