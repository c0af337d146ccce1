"""Leaves and drains: a server is drained at once, unless it is the last one that responds."""

import pytest

from lb.policy.decision import Change, Note, Reason, Topic
from lb.policy.health import Health
from lb.policy.rotation import Cause
from lb.policy.rules import FIRST_CHECK_TIME, NEW_SERVER_TIME, STALE_CHECK_TIME, STOP_TIME
from lb.policy.server_set import NAME_CONFLICT_MEMORY, POLL_INTERVAL
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, changes, registration


def leave_together(lb, *members):
    lb.set.observe([MemberObservation(member, LEFT) for member in members], lb.now)
    lb.poll()


def test_leaving_server_is_drained_at_once_without_a_configuration_change():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    ((at, decision),) = lb.decisions
    assert at == lb.now
    assert (decision.changes, decision.settled_in) == ((), 0.0)
    assert decision.draining == {("web-1", "web", ""): Cause.LEAVING}
    (note,) = lb.set.notes(lb.inputs, lb.now)
    assert note.key == ("web-1", "web", "")
    assert lb.servers == ["web-1", "web-2"]
    assert (lb.state, lb.notes) == ("observing", (Note("web-1", Topic.DRAINING),))


def test_member_drains_and_undrains_its_server_without_a_configuration_change():
    lb = Balancer("web-1", "web-2")
    sighting = MemberObservation(
        "web-1", ALIVE, (registration("web-1"),), drained_backends=frozenset(["web"])
    )
    lb.set.observe([sighting], lb.now)
    lb.advance(600.0)
    assert (lb.draining, lb.servers) == ({"web-1"}, ["web-1", "web-2"])
    lb.observe("web-1", ALIVE)
    lb.advance(5.0)
    assert (lb.draining, lb.swaps) == (set(), [])


def test_server_that_is_drained_from_the_start_is_not_added():
    lb = Balancer("web-2")
    lb.set.observe(
        [MemberObservation("web-1", ALIVE, (registration("web-1"),), drained_backends=frozenset(["web"]))],
        lb.now,
    )
    lb.advance(5.0)
    assert lb.servers == ["web-2"]


def test_last_leaving_server_is_not_drained_when_its_health_is_briefly_unknown():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.advance(0.1)
    lb.observe("web-2", LEAVING)
    assert lb.draining == {"web-1"}
    lb.up = set()
    lb.poll()
    lb.advance(1.0)
    assert len(lb.draining) == 1
    lb.up = {"web-2"}
    lb.advance(1.0)
    assert lb.draining == {"web-1"}


def test_servers_that_left_are_removed_together_half_a_second_after_the_first():
    lb = Balancer("web-1", "web-2", "web-3")
    start = lb.now
    lb.observe("web-1", LEFT)
    lb.advance(0.3)
    lb.observe("web-2", LEFT)
    assert lb.state == "settling"
    lb.advance(5.0)
    assert [(round(at - start, 3), changes(d)) for at, d in lb.swaps] == [
        (0.5, [("web-1", "left"), ("web-2", "left")])
    ]
    assert lb.swaps[0][1].draining == {}
    assert lb.swaps[0][1].settled_in == pytest.approx(0.5)


def test_steady_leaves_are_applied_in_batches():
    lb = Balancer(*(f"web-{i}" for i in range(10)))
    start = lb.now
    for i in range(7):
        lb.observe(f"web-{i}", LEFT)
        lb.advance(0.4)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.5, 1.3, 2.1]


def test_every_server_may_leave():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEFT)
    lb.observe("web-2", LEFT)
    lb.advance(1.0)
    assert lb.servers == []


def test_a_refuted_leave_makes_the_server_ready_again():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.observe("web-1", ALIVE)
    assert lb.decisions[-1][1].draining == {}
    assert lb.swaps == []


def test_withdrawn_server_is_removed_like_one_that_left():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", ALIVE, None)
    assert lb.draining == {"web-1"}
    lb.advance(1.0)
    assert changes(lb.swaps[0][1]) == [("web-1", "withdrawn")]


def test_drained_server_is_ready_again_when_the_operator_undrains_it():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(3600.0)
    assert (lb.draining, lb.servers, lb.state) == ({"web-1"}, ["web-1", "web-2"], "observing")
    assert lb.notes == ()  # an operator's drain is reported elsewhere
    lb.drained = {}
    lb.poll()
    assert lb.draining == set()


def test_drained_server_is_removed_when_its_member_leaves():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.observe("web-1", LEFT)
    lb.advance(1.0)
    assert lb.servers == ["web-2"]


# --- the last server

WANT_OUT = {
    "its member leaves": lambda lb: lb.observe("web-1", LEAVING),
    "its agent left, and it runs on": lambda lb: lb.observe("web-1", LEFT),
    "its member is a server no longer": lambda lb: lb.observe("web-1", ALIVE, None),
    "a person drains it": lambda lb: lb.drain("web-1"),
    "it is unresponsive": lambda lb: (lb.unresponsive.add("web-1"), lb.poll()),
}


@pytest.mark.parametrize("want_out", WANT_OUT.values(), ids=WANT_OUT)
def test_last_server_stays_in_rotation_for_any_drain_reason_until_another_is_up(want_out):
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1"}
    want_out(lb)
    lb.advance(60.0)
    assert (lb.draining, lb.servers) == (set(), ["web-1", "web-2"])
    assert (lb.state, lb.notes) == ("held(min_backends)", (Note("web-1", Topic.HELD, "min_backends"),))
    assert lb.set.kept == ("web-1",)
    lb.up.add("web-2")
    lb.advance(1.0)
    assert lb.draining == {"web-1"} or lb.servers == ["web-2"]


@pytest.mark.parametrize("want_out", WANT_OUT.values(), ids=WANT_OUT)
def test_new_server_takes_over_when_it_is_up_and_not_when_it_is_added(want_out):
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    want_out(lb)
    lb.healths = {"web-2": Health.UNKNOWN}  # its first check has not ended
    lb.observe("web-2", ALIVE)
    lb.advance(FIRST_CHECK_TIME - POLL_INTERVAL)
    assert (lb.draining, lb.servers) == (set(), ["web-1", "web-2"])
    lb.healths = {"web-2": Health.UP}
    lb.advance(POLL_INTERVAL)
    assert lb.draining == {"web-1"} or lb.servers == ["web-2"]


def test_drained_server_returns_to_rotation_when_all_others_go_down():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.drain("web-1")
    assert lb.draining == {"web-1"}
    lb.up = {"web-1"}
    lb.advance(1.0)
    assert lb.draining == set()


def test_leaving_server_that_is_down_is_drained_if_another_server_is_up():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-2"}
    lb.observe("web-1", LEAVING)
    assert lb.draining == {"web-1"}


def test_later_of_two_leaving_servers_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-2", LEAVING)
    lb.advance(0.1)
    lb.observe("web-1", LEAVING)
    assert lb.draining == {"web-2"}


def test_later_of_two_drained_servers_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-2")
    lb.advance(10.0)
    lb.drain("web-1")
    assert lb.draining == {"web-2"}


def test_operator_drained_server_is_preferred_to_a_leaving_one_as_the_last_server():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(10.0)
    lb.observe("web-2", LEAVING)
    assert lb.draining == {"web-2"}


def test_server_of_another_backend_does_not_replace_the_last_server():
    lb = Balancer("web-1")
    lb.observe("api-1", ALIVE, registration("api-1", 2, backend="api"))
    lb.advance(5.0)
    lb.decisions.clear()
    lb.observe("web-1", LEAVING)
    assert lb.decisions == []


def test_when_all_members_leave_one_server_stays_in_rotation_and_the_rest_are_fallbacks():
    names = [f"web-{i}" for i in range(5)]
    lb = Balancer(*names)
    lb.up = set(names)
    leave_together(lb, *names)
    assert lb.draining == set(names[1:])
    lb.advance(100.0)
    assert (lb.state, lb.servers) == ("held(min_backends)", names)
    lb.up = {"web-3"}
    lb.advance(2.0)
    assert (lb.servers, lb.draining) == (["web-3"], set())


def test_server_that_outlived_its_agent_takes_over_when_the_last_server_leaves():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", LEFT)
    lb.observe("web-2", LEAVING)
    lb.advance(5.0)
    lb.up = {"web-1"}
    lb.observe("web-2", LEFT)
    lb.advance(2.0)
    assert (lb.servers, lb.draining) == (["web-1"], set())


def test_server_that_has_outlived_its_agent_for_longer_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-2", LEFT)
    lb.observe("web-1", LEAVING)
    lb.advance(5.0)
    assert lb.draining == {"web-2"}
    lb.observe("web-1", LEFT)  # it is about to stop
    assert lb.draining == {"web-1"}


def test_later_of_two_servers_that_have_just_left_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", LEFT)
    lb.advance(0.3)
    lb.observe("web-2", LEFT)
    assert lb.draining == {"web-1"}, "it stops first"


def test_health_result_of_the_previous_process_does_not_count_for_the_new_one():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", LEAVING)
    lb.observe("web-2", LEAVING)
    lb.observe("web-1", LEFT)
    lb.observe("web-1", ALIVE)
    lb.advance(0.9)
    assert lb.draining == set(), "HAProxy may not have noticed yet that web-1 stopped"
    lb.healths = {"web-1": Health.UNKNOWN, "web-2": Health.UNKNOWN}
    lb.advance(1.0)
    assert lb.draining == set(), "somebody else has reloaded HAProxy"
    lb.healths = {}
    lb.advance(1.0)
    assert lb.draining == {"web-2"}


def test_no_last_server_is_kept_when_enough_servers_are_serving():
    lb = Balancer("web-1", "web-2", "web-3", "web-4", min_backends=2)
    lb.up = {"web-1", "web-2", "web-3", "web-4"}
    leave_together(lb, "web-1", "web-2")
    assert lb.draining == {"web-1", "web-2"}
    lb.observe("web-3", LEAVING)
    assert len(lb.draining) == 2


def test_live_leaving_server_is_preferred_to_a_drained_server_that_may_be_dead():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.IDLE, "web-2": Health.UNCHECKED}
    lb.drain("web-1")
    lb.observe("web-1", FAILED)
    lb.observe("web-2", LEAVING)
    assert lb.draining == {"web-1"}


def test_right_after_a_reload_no_server_that_is_about_to_stop_takes_over():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.advance(FIRST_CHECK_TIME)
    lb.observe("web-2", LEAVING)
    lb.observe("web-1", LEFT)
    lb.healths = {"web-2": Health.UNKNOWN}  # web-1 was the first to be checked
    lb.poll()
    assert lb.draining == {"web-1"}


def test_right_after_a_reload_the_last_of_several_leaving_servers_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.advance(FIRST_CHECK_TIME)
    lb.observe("web-1", LEAVING)
    lb.advance(1.0)
    lb.observe("web-2", LEAVING)
    assert lb.draining == {"web-1"}
    lb.healths = {"web-2": Health.UNKNOWN}  # web-1, which may have stopped, was checked first
    lb.poll()
    assert lb.draining == {"web-1"}


@pytest.mark.parametrize("returning", [["web-1"], ["web-1", "web-2"]])
def test_released_server_does_not_take_over_from_an_unreleased_one(returning):
    lb = Balancer("web-1", "web-2")
    for member in returning:
        lb.observe(member, LEAVING)
        lb.release(member)
        lb.observe(member, ALIVE)
        lb.advance(0.3)
    for member in returning if len(returning) == 2 else ("web-2", "web-1"):
        lb.observe(member, LEAVING)
        lb.advance(0.1)
    assert lb.draining == {"web-1"}
    lb.release("web-1")
    lb.decisions.clear()
    lb.advance(5.0)
    assert lb.decisions == []


def test_released_server_takes_over_if_no_other_server_responds():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.release("web-1")
    lb.up = {"web-1"}
    lb.advance(1.0)
    assert lb.draining == set()


def test_released_server_that_keeps_running_for_another_balancer_serves_here_too():
    lb = Balancer("web-1", "web-2")
    for member in ("web-1", "web-2"):
        lb.observe(member, LEAVING)
        lb.advance(0.1)
    for member in ("web-2", "web-3", "web-2"):  # one member is released twice, and one has no server
        lb.release(member, 1.0)
        assert lb.draining == {"web-2"}
        lb.advance(0.4)
    assert lb.draining == {"web-1"}


def test_of_two_stopping_servers_the_one_in_rotation_keeps_the_traffic():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.DRAINED, "web-2": Health.UP}
    lb.observe("web-1", LEAVING)
    lb.release("web-1")
    lb.observe("web-2", LEFT)  # perhaps only its agent has stopped
    assert lb.draining == {"web-1"}


def test_release_ends_when_the_member_returns():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.release("web-1")
    lb.observe("web-1", ALIVE)
    lb.release("web-1")  # the response to a late drain query
    lb.advance(5.0)
    lb.observe("web-2", LEAVING)
    lb.advance(0.1)
    lb.observe("web-1", LEAVING)
    assert lb.draining == {"web-2"}


def test_of_two_drained_unchecked_servers_the_one_with_a_live_agent_stays_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNCHECKED, "web-2": Health.UNCHECKED}
    lb.drain("web-1")
    lb.healths["web-1"] = Health.IDLE
    lb.advance(5.0)
    lb.drain("web-2")
    lb.observe("web-2", FAILED)
    assert lb.draining == {"web-2"}


def test_server_awaiting_a_new_check_does_not_put_a_leaving_server_back_in_rotation():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.healths = {"web-1": Health.UP, "web-2": Health.UNKNOWN}  # as after a reload
    lb.advance(10.0)
    assert lb.draining == {"web-1"}


def test_unchecked_server_of_a_suspect_does_not_let_other_servers_leave():
    lb = Balancer("web-1", "web-2")
    lb.healths, lb.suspects = {"web-2": Health.UNKNOWN}, {"web-2"}
    lb.observe("web-1", LEAVING)
    assert lb.draining == set()


def test_a_disputed_server_is_enough_to_let_others_leave():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", FAILED)
    lb.observe("web-2", LEFT)
    lb.advance(1.0)
    assert lb.servers == ["web-1"]


def test_last_server_that_returns_is_an_ordinary_server_again():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.observe("web-1", LEFT)
    lb.advance(5.0)
    lb.observe("web-1", ALIVE)
    lb.advance(60.0)
    assert (lb.state, lb.swaps, lb.notes) == ("observing", [], ())


def test_last_server_is_removed_when_its_process_is_gone():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.observe("web-1", LEFT)
    lb.advance(5.0)
    lb.up = set()
    lb.advance(2.0)
    assert lb.servers == []


# --- two agents with the same name


@pytest.mark.parametrize("status", [LEAVING, LEFT])
def test_leave_of_a_second_agent_with_the_same_name_drains_no_server(status):
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.set.note_name_conflict("web-1", lb.now)
    lb.set.note_name_conflict("nobody", lb.now)
    lb.observe("web-1", status)
    lb.observe("nobody", status, None)
    lb.advance(10.0)
    assert lb.decisions == []
    lb.observe("web-1", ALIVE)
    assert lb.state == "observing"


def test_server_of_a_member_with_a_name_conflict_is_removed_when_it_is_down():
    lb = Balancer("web-1", "web-2")
    lb.set.note_name_conflict("web-1", lb.now)
    lb.observe("web-1", LEFT)
    lb.advance(10.0)
    assert lb.servers == ["web-2"]


@pytest.mark.parametrize(("seconds", "draining"), [(-0.1, set()), (0.0, {"web-1"})])
def test_name_conflict_is_forgotten_after_ten_minutes(seconds, draining):
    lb = Balancer("web-1", "web-2")
    lb.set.note_name_conflict("web-1", lb.now)
    lb.advance(NAME_CONFLICT_MEMORY + seconds)
    lb.observe("web-1", LEAVING)
    assert lb.draining == draining


# --- a complete scenario


def test_rolling_deploy_drains_old_servers_and_adds_new_ones_without_a_hold():
    lb = Balancer("web-1", "web-2", "web-3", start=0.0)
    states = set()
    for i in (1, 2, 3):
        lb.observe(f"web-{i}", LEAVING)
        assert lb.draining == {f"web-{i}"}
        lb.advance(1.5)
        lb.observe(f"web-{i}", LEFT)
        lb.advance(3.0)
        lb.observe(f"web-{i + 3}", ALIVE, registration(f"web-{i + 3}", i))
        states.add(lb.state)
        lb.advance(5.0)
    assert lb.servers == ["web-4", "web-5", "web-6"]
    assert states == {"observing"}
    assert [change for _, decision in lb.swaps for change in decision.changes][:2] == [
        Change("web-1", Reason.LEFT, "", "web"),
        Change("web-4", Reason.ARRIVED, "", "web"),
    ]
    assert len(lb.swaps) == 6


@pytest.mark.parametrize("word", [Health.DRAINED, Health.IDLE])
def test_server_that_is_still_drained_in_haproxy_does_not_count_as_serving(word):
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-2": word}
    lb.observe("web-1", LEAVING)
    lb.advance(FIRST_CHECK_TIME + 1.0)
    assert lb.draining == set()
    lb.healths = {}
    lb.advance(1.0)
    assert lb.draining == {"web-1"}


def test_a_server_that_was_removed_and_is_back_counts_once_haproxy_has_checked_it():
    """HAProxy may still have the server, as during a freeze, and report its previous process as UP."""
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEFT)
    lb.advance(2.0)
    assert lb.servers == ["web-2"]
    lb.observe("web-1", ALIVE)
    lb.up = {"web-1", "web-2"}
    lb.observe("web-2", LEAVING)
    lb.advance(NEW_SERVER_TIME / 2)
    assert lb.draining == set()
    lb.advance(NEW_SERVER_TIME)
    assert lb.draining == {"web-2"}


@pytest.mark.parametrize("status", [LEAVING, LEFT])
def test_stopping_server_does_not_take_over_from_a_new_server_awaiting_its_first_check(status):
    lb = Balancer("web-1")
    lb.observe("web-2", ALIVE)
    lb.advance(STALE_CHECK_TIME)
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", LEAVING)
    lb.release("web-1")
    lb.healths = {"web-2": Health.UNKNOWN}  # HAProxy was reloaded
    lb.observe("web-1", status)
    assert lb.draining == {"web-1"}
    lb.healths = {"web-2": Health.REFUSED}
    lb.poll()
    assert lb.draining == set()


def test_server_that_left_and_is_down_is_not_reported_as_held():
    lb = Balancer("web-1", "web-2", min_backends=2)
    lb.observe("web-2", LEFT)
    lb.advance(10.0)
    assert lb.state == "observing"


def test_drained_server_that_has_just_returned_is_preferred_to_one_that_is_down():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(2.0)
    lb.drain("web-2")
    lb.observe("web-1", FAILED)
    lb.up = {"web-1"}
    lb.observe("web-1", ALIVE)
    assert lb.draining == {"web-2"}


def test_server_that_haproxy_still_shows_as_drained_does_not_replace_the_last_server():
    lb = Balancer("web-1", "web-2")
    lb.advance(10.0)
    lb.healths["web-2"] = Health.DRAINED
    lb.drain("web-1")
    assert lb.draining == set()
    del lb.healths["web-2"]
    lb.poll()
    assert lb.draining == {"web-1"}


# --- servers of weight 0


def test_a_server_of_weight_zero_does_not_replace_the_last_server():
    lb = Balancer("web-1")
    lb.observe("web-2", ALIVE, registration("web-2", weight=0))
    lb.advance(10.0)
    lb.drain("web-1")
    assert lb.draining == set()


def test_a_server_of_weight_zero_is_not_kept_as_the_last_server():
    lb = Balancer("web-2")
    lb.observe("web-1", ALIVE, registration("web-1", weight=0))
    lb.advance(10.0)
    lb.drain("web-1", "web-2")
    assert lb.draining == {"web-1"}


def test_an_excluded_server_is_not_kept_as_the_last_server():
    lb = Balancer("web-1")
    lb.healths["web-1"] = Health.EXCLUDED
    lb.drain("web-1")
    assert lb.draining == {"web-1"}


def test_departed_server_stays_closed_however_long_its_removal_takes():
    lb = Balancer("web-1", "web-2", quiet=3 * STOP_TIME, at_most=3 * STOP_TIME)
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", LEFT)
    lb.advance(2 * STOP_TIME)
    assert lb.set.departed(lb.now) == {("web-1", "web", "")}


def test_spare_server_is_closed_only_until_it_has_had_the_time_to_stop():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    leave_together(lb, "web-1", "web-2")
    assert lb.set.departed(lb.now) == {("web-2", "web", "")}
    lb.advance(2 * STOP_TIME)
    assert lb.draining == {"web-2"}
    assert not lb.set.departed(lb.now)
