"""How long the last server of a backend waits, by who left before."""

import pytest
from msgspec.structs import replace

from lb.drain.leave_progress import RETURN_TIME, Departures
from tests.unit.lb.policy.reconciler_harness import BACKEND, CLAIM, node, reconciler


@pytest.mark.parametrize(("later", "sole_server_in"), [(0.1, set()), (RETURN_TIME, {"web"})])
def test_the_last_server_waits_for_one_that_left_before_it_was_in_the_file(later, sole_server_in):
    decisions, departures, known = reconciler(), Departures(), node(**BACKEND)
    decisions.start_from([CLAIM], 0.0)
    decisions.begin(known, 0.0)
    (newcomer,), servers = known.members(), decisions.plan.servers
    departures.release(departures.begin(newcomer.name, servers, 5.0, 0.0), decisions, 0.0)
    assert departures.begin(CLAIM.member, servers, later + 5.0, later).sole_server_in == sole_server_in


def test_the_last_server_still_waits_for_the_one_before_when_it_leaves_a_second_time():
    decisions, departures = reconciler(), Departures()
    other = replace(CLAIM, member="other", port=CLAIM.port + 1)
    both, one = decisions.plan_for([CLAIM, other]).servers, decisions.plan_for([CLAIM]).servers
    departures.release(departures.begin(other.member, both, 5.0, 0.0), decisions, 0.0)
    departures.release(departures.begin(CLAIM.member, one, 7.0, 2.0), decisions, 2.0)
    assert departures.begin(CLAIM.member, one, 15.0, 10.0).sole_server_in == set()


@pytest.mark.parametrize(("later", "sole_server_in"), [(8.0, set()), (RETURN_TIME, {"web"})])
def test_after_a_restart_of_the_balancer_anybody_may_have_left_just_before(later, sole_server_in):
    servers = reconciler().plan_for([CLAIM]).servers
    assert (
        Departures(servers, 0.0).begin(CLAIM.member, servers, later + 5.0, later).sole_server_in
        == sole_server_in
    )


def test_a_deploy_of_the_only_server_does_not_wait_because_the_balancer_has_restarted():
    servers = reconciler().plan_for([CLAIM]).servers
    assert Departures(servers, 0.0).begin(CLAIM.member, servers, 6.0, 1.0, b"*").sole_server_in == {"web"}
