"""Servers that somebody wants out: drained at once, but the last one that answers serves on."""

import pytest

from lb.policy.decision import Change, Note, Reason, Topic
from lb.policy.health import Health
from lb.policy.rules import FIRST_CHECK_TIME, RETURN_TIME, DrainReason
from lb.policy.server_set import NAME_CONFLICT_MEMORY, POLL_INTERVAL
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, changes, claim


def leave_together(lb, *members):
    lb.set.observe([MemberObservation(member, LEFT) for member in members], lb.now)
    lb.poll()


def test_a_leaver_is_drained_at_once_without_a_swap():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    ((at, decision),) = lb.decisions
    assert at == lb.now
    assert (decision.changes, decision.settled_in) == ((), 0.0)
    assert decision.draining == {("web-1", "web", ""): DrainReason.LEAVING}
    (note,) = lb.set.notes(lb.view, lb.now)
    assert note.key == ("web-1", "web", "")
    assert lb.servers == ["web-1", "web-2"]
    assert (lb.state, lb.notes) == ("observing", (Note("web-1", Topic.DRAINING),))


def test_a_server_that_its_member_takes_out_is_drained_and_comes_back_without_a_swap():
    lb = Balancer("web-1", "web-2")
    sighting = MemberObservation("web-1", ALIVE, (claim("web-1"),), drained_backends=frozenset(["web"]))
    lb.set.observe([sighting], lb.now)
    lb.advance(600.0)
    assert (lb.draining, lb.servers) == ({"web-1"}, ["web-1", "web-2"])
    lb.see("web-1", ALIVE)
    lb.advance(5.0)
    assert (lb.draining, lb.swaps) == (set(), [])


def test_a_server_that_is_out_from_the_start_is_in_no_file():
    lb = Balancer("web-2")
    lb.set.observe(
        [MemberObservation("web-1", ALIVE, (claim("web-1"),), drained_backends=frozenset(["web"]))], lb.now
    )
    lb.advance(5.0)
    assert lb.servers == ["web-2"]


def test_a_last_leaver_that_haproxy_misses_for_a_moment_is_not_drained_for_it():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.advance(0.1)
    lb.see("web-2", LEAVING)
    assert lb.draining == {"web-1"}
    lb.up = set()
    lb.poll()
    lb.advance(1.0)
    assert len(lb.draining) == 1
    lb.up = {"web-2"}
    lb.advance(1.0)
    assert lb.draining == {"web-1"}


def test_leavers_go_out_together_half_a_second_after_the_first_one_left():
    lb = Balancer("web-1", "web-2", "web-3")
    start = lb.now
    lb.see("web-1", LEFT)
    lb.advance(0.3)
    lb.see("web-2", LEFT)
    assert lb.state == "settling"
    lb.advance(5.0)
    assert [(round(at - start, 3), changes(d)) for at, d in lb.swaps] == [
        (0.5, [("web-1", "left"), ("web-2", "left")])
    ]
    assert lb.swaps[0][1].draining == {}
    assert lb.swaps[0][1].settled_in == pytest.approx(0.5)


def test_of_a_stream_of_leaves_some_are_applied_together():
    lb = Balancer(*(f"web-{i}" for i in range(10)))
    start = lb.now
    for i in range(7):
        lb.see(f"web-{i}", LEFT)
        lb.advance(0.4)
    assert [round(at - start, 3) for at, _ in lb.swaps] == [0.5, 1.3, 2.1]


def test_every_server_may_leave():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEFT)
    lb.see("web-2", LEFT)
    lb.advance(1.0)
    assert lb.servers == []


def test_a_refuted_leave_makes_the_server_ready_again():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.see("web-1", ALIVE)
    assert lb.decisions[-1][1].draining == {}
    assert lb.swaps == []


def test_a_member_that_takes_its_claim_back_goes_like_a_leaver():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", ALIVE, None)
    assert lb.draining == {"web-1"}
    lb.advance(1.0)
    assert changes(lb.swaps[0][1]) == [("web-1", "withdrawn")]


def test_a_drained_server_is_ready_again_when_the_person_says_so():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(3600.0)
    assert (lb.draining, lb.servers, lb.state) == ({"web-1"}, ["web-1", "web-2"], "observing")
    assert lb.notes == ()  # the person's own word is shown elsewhere
    lb.drained = {}
    lb.poll()
    assert lb.draining == set()


def test_a_drained_server_that_leaves_goes():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.see("web-1", LEFT)
    lb.advance(1.0)
    assert lb.servers == ["web-2"]


# --- the last server

WANT_OUT = {
    "its member leaves": lambda lb: lb.see("web-1", LEAVING),
    "its agent left, and it runs on": lambda lb: lb.see("web-1", LEFT),
    "its member is a server no longer": lambda lb: lb.see("web-1", ALIVE, None),
    "a person drains it": lambda lb: lb.drain("web-1"),
    "it answers no request": lambda lb: (lb.mute.add("web-1"), lb.poll()),
}


@pytest.mark.parametrize("want_out", WANT_OUT.values(), ids=WANT_OUT)
def test_the_last_server_serves_on_whoever_wants_it_out_until_another_one_is_up(want_out):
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
def test_a_newcomer_takes_over_when_it_is_up_not_when_it_is_there(want_out):
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    want_out(lb)
    lb.healths = {"web-2": Health.UNKNOWN}  # its first check has not ended
    lb.see("web-2", ALIVE)
    lb.advance(FIRST_CHECK_TIME - POLL_INTERVAL)
    assert (lb.draining, lb.servers) == (set(), ["web-1", "web-2"])
    lb.healths = {"web-2": Health.UP}
    lb.advance(POLL_INTERVAL)
    assert lb.draining == {"web-1"} or lb.servers == ["web-2"]


def test_a_server_that_was_drained_comes_back_when_all_others_go_down():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.drain("web-1")
    assert lb.draining == {"web-1"}
    lb.up = {"web-1"}
    lb.advance(1.0)
    assert lb.draining == set()


def test_a_leaver_that_is_down_is_drained_if_anybody_is_up():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-2"}
    lb.see("web-1", LEAVING)
    assert lb.draining == {"web-1"}


def test_of_two_last_leavers_the_second_serves_on():
    lb = Balancer("web-1", "web-2")
    lb.see("web-2", LEAVING)
    lb.advance(0.1)
    lb.see("web-1", LEAVING)
    assert lb.draining == {"web-2"}


def test_of_two_last_servers_the_one_that_was_drained_later_serves_on():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-2")
    lb.advance(10.0)
    lb.drain("web-1")
    assert lb.draining == {"web-2"}


def test_who_is_drained_by_a_person_is_a_better_last_server_than_who_leaves():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(10.0)
    lb.see("web-2", LEAVING)
    assert lb.draining == {"web-2"}


def test_a_server_of_another_backend_replaces_nobody():
    lb = Balancer("web-1")
    lb.see("api-1", ALIVE, claim("api-1", 2, backend="api"))
    lb.advance(5.0)
    lb.decisions.clear()
    lb.see("web-1", LEAVING)
    assert lb.decisions == []


def test_after_a_leave_of_all_servers_at_once_one_serves_and_the_others_wait_while_they_answer():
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


def test_a_server_whose_agent_restarted_alone_takes_over_when_the_last_one_has_left():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", LEFT)
    lb.see("web-2", LEAVING)
    lb.advance(5.0)
    lb.up = {"web-1"}
    lb.see("web-2", LEFT)
    lb.advance(2.0)
    assert (lb.servers, lb.draining) == (["web-1"], set())


def test_of_two_that_left_the_one_that_has_run_on_for_longer_serves():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-2", LEFT)
    lb.see("web-1", LEAVING)
    lb.advance(5.0)
    assert lb.draining == {"web-2"}
    lb.see("web-1", LEFT)  # it is about to stop
    assert lb.draining == {"web-1"}


def test_of_two_that_have_just_left_the_later_one_serves():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", LEFT)
    lb.advance(0.3)
    lb.see("web-2", LEFT)
    assert lb.draining == {"web-1"}, "it stops first"


def test_a_verdict_on_the_last_process_is_none_on_the_next():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", LEAVING)
    lb.see("web-2", LEAVING)
    lb.see("web-1", LEFT)
    lb.see("web-1", ALIVE)
    lb.advance(0.9)
    assert lb.draining == set(), "HAProxy may not have noticed yet that web-1 stopped"
    lb.healths = {"web-1": Health.UNKNOWN, "web-2": Health.UNKNOWN}
    lb.advance(1.0)
    assert lb.draining == set(), "somebody else has reloaded HAProxy"
    lb.healths = {}
    lb.advance(1.0)
    assert lb.draining == {"web-2"}


def test_nobody_is_spared_where_more_serve_than_are_needed():
    lb = Balancer("web-1", "web-2", "web-3", "web-4", min_backends=2)
    lb.up = {"web-1", "web-2", "web-3", "web-4"}
    leave_together(lb, "web-1", "web-2")
    assert lb.draining == {"web-1", "web-2"}
    lb.see("web-3", LEAVING)
    assert len(lb.draining) == 2


def test_a_leaver_that_gossip_hears_is_a_better_last_server_than_a_drained_one_that_may_be_dead():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.IDLE, "web-2": Health.UNCHECKED}
    lb.drain("web-1")
    lb.see("web-1", FAILED)
    lb.see("web-2", LEAVING)
    assert lb.draining == {"web-1"}


def test_right_after_a_reload_no_server_that_is_about_to_stop_takes_over():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.advance(FIRST_CHECK_TIME)
    lb.see("web-2", LEAVING)
    lb.see("web-1", LEFT)
    lb.healths = {"web-2": Health.UNKNOWN}  # web-1 was the first to be checked
    lb.poll()
    assert lb.draining == {"web-1"}


def test_right_after_a_reload_the_last_of_several_leavers_still_serves_on():
    lb = Balancer("web-1", "web-2")
    lb.advance(FIRST_CHECK_TIME)
    lb.see("web-1", LEAVING)
    lb.advance(1.0)
    lb.see("web-2", LEAVING)
    assert lb.draining == {"web-1"}
    lb.healths = {"web-2": Health.UNKNOWN}  # web-1, which may have stopped, was checked first
    lb.poll()
    assert lb.draining == {"web-1"}


@pytest.mark.parametrize("returning", [["web-1"], ["web-1", "web-2"]])
def test_a_leaver_that_was_told_that_it_may_stop_does_not_take_over_from_one_that_waits(returning):
    lb = Balancer("web-1", "web-2")
    for member in returning:
        lb.see(member, LEAVING)
        lb.see(member, ALIVE)
        lb.advance(0.3)
    for member in returning if len(returning) == 2 else ("web-2", "web-1"):
        lb.see(member, LEAVING)
        lb.advance(0.1)
    assert lb.draining == {"web-1"}
    lb.release("web-1")
    lb.decisions.clear()
    lb.advance(5.0)
    assert lb.decisions == []


def test_a_leaver_that_may_stop_takes_over_if_nobody_else_answers():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.release("web-1")
    lb.up = {"web-1"}
    lb.advance(1.0)
    assert lb.draining == set()


def test_a_leaver_that_may_stop_and_stays_waits_for_another_balancer_and_serves_here_too():
    lb = Balancer("web-1", "web-2")
    for member in ("web-1", "web-2"):
        lb.see(member, LEAVING)
        lb.advance(0.1)
    for member in ("web-2", "web-3", "web-2"):  # one asks twice, one has no server
        lb.release(member, 1.0)
        assert lb.draining == {"web-2"}
        lb.advance(0.4)
    assert lb.draining == {"web-1"}


def test_of_two_that_are_about_to_stop_the_one_that_has_the_requests_keeps_them():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.DRAINED, "web-2": Health.UP}
    lb.see("web-1", LEAVING)
    lb.release("web-1")
    lb.see("web-2", LEFT)  # only its agent, perhaps
    assert lb.draining == {"web-1"}


def test_the_word_that_a_server_may_stop_ends_with_its_return():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.release("web-1")
    lb.see("web-1", ALIVE)
    lb.release("web-1")  # the answer to a question that came late
    lb.advance(5.0)
    lb.see("web-2", LEAVING)
    lb.advance(0.1)
    lb.see("web-1", LEAVING)
    assert lb.draining == {"web-2"}


def test_of_two_drained_servers_without_a_check_the_one_that_gossip_hears_serves_on():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNCHECKED, "web-2": Health.UNCHECKED}
    lb.drain("web-1")
    lb.healths["web-1"] = Health.IDLE
    lb.advance(5.0)
    lb.drain("web-2")
    lb.see("web-2", FAILED)
    assert lb.draining == {"web-2"}


def test_a_server_that_haproxy_has_not_checked_again_puts_no_leaver_back_into_service():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.healths = {"web-1": Health.UP, "web-2": Health.UNKNOWN}  # as after a reload
    lb.advance(10.0)
    assert lb.draining == {"web-1"}


def test_a_suspected_server_that_haproxy_has_not_checked_lets_nobody_leave():
    lb = Balancer("web-1", "web-2")
    lb.healths, lb.suspects = {"web-2": Health.UNKNOWN}, {"web-2"}
    lb.see("web-1", LEAVING)
    assert lb.draining == set()


def test_a_disputed_server_is_enough_to_let_others_leave():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", FAILED)
    lb.see("web-2", LEFT)
    lb.advance(1.0)
    assert lb.servers == ["web-1"]


def test_a_spared_server_that_returns_is_as_any_other():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.see("web-1", LEFT)
    lb.advance(5.0)
    lb.see("web-1", ALIVE)
    lb.advance(60.0)
    assert (lb.state, lb.swaps, lb.notes) == ("observing", [], ())


def test_a_spared_server_goes_when_its_process_is_gone():
    lb = Balancer("web-1")
    lb.up = {"web-1"}
    lb.see("web-1", LEFT)
    lb.advance(5.0)
    lb.up = set()
    lb.advance(2.0)
    assert lb.servers == []


# --- two agents of one name


@pytest.mark.parametrize("status", [LEAVING, LEFT])
def test_a_second_agent_of_the_same_name_that_leaves_drains_nobody(status):
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.set.note_name_conflict("web-1", lb.now)
    lb.set.note_name_conflict("nobody", lb.now)
    lb.see("web-1", status)
    lb.see("nobody", status, None)
    lb.advance(10.0)
    assert lb.decisions == []
    lb.see("web-1", ALIVE)
    assert lb.state == "observing"


def test_the_member_whose_name_another_claims_goes_when_haproxy_agrees():
    lb = Balancer("web-1", "web-2")
    lb.set.note_name_conflict("web-1", lb.now)
    lb.see("web-1", LEFT)
    lb.advance(10.0)
    assert lb.servers == ["web-2"]


@pytest.mark.parametrize(("seconds", "draining"), [(-0.1, set()), (0.0, {"web-1"})])
def test_a_rival_is_forgotten_after_ten_minutes(seconds, draining):
    lb = Balancer("web-1", "web-2")
    lb.set.note_name_conflict("web-1", lb.now)
    lb.advance(NAME_CONFLICT_MEMORY + seconds)
    lb.see("web-1", LEAVING)
    assert lb.draining == draining


# --- the walk-through of the design


def test_a_rolling_release_drains_leavers_and_takes_newcomers_without_a_hold():
    lb = Balancer("web-1", "web-2", "web-3", start=0.0)
    states = set()
    for i in (1, 2, 3):
        lb.see(f"web-{i}", LEAVING)
        assert lb.draining == {f"web-{i}"}
        lb.advance(1.5)
        lb.see(f"web-{i}", LEFT)
        lb.advance(3.0)
        lb.see(f"web-{i + 3}", ALIVE, claim(f"web-{i + 3}", i))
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
def test_a_server_that_is_still_drained_in_haproxy_is_no_successor(word):
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-2": word}
    lb.see("web-1", LEAVING)
    lb.advance(FIRST_CHECK_TIME + 1.0)
    assert lb.draining == set()
    lb.healths = {}
    lb.advance(1.0)
    assert lb.draining == {"web-1"}


def test_a_server_that_was_removed_and_is_back_counts_once_haproxy_has_checked_it():
    """HAProxy may still have it, as during a freeze, and call it UP because of the last process."""
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEFT)
    lb.advance(2.0)
    assert lb.servers == ["web-2"]
    lb.see("web-1", ALIVE)
    lb.up = {"web-1", "web-2"}
    lb.see("web-2", LEAVING)
    lb.advance(RETURN_TIME / 2)
    assert lb.draining == set()
    lb.advance(RETURN_TIME)
    assert lb.draining == {"web-2"}


@pytest.mark.parametrize("status", [LEAVING, LEFT])
def test_who_is_about_to_stop_does_not_take_over_from_a_newcomer_that_only_lacks_a_verdict(status):
    lb = Balancer("web-1")
    lb.see("web-2", ALIVE)
    lb.advance(RETURN_TIME)
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", LEAVING)
    lb.release("web-1")
    lb.healths = {"web-2": Health.UNKNOWN}  # HAProxy was reloaded
    lb.see("web-1", status)
    assert lb.draining == {"web-1"}
    lb.healths = {"web-2": Health.REFUSED}
    lb.poll()
    assert lb.draining == set()


def test_a_server_that_left_and_is_down_is_not_said_to_be_held():
    lb = Balancer("web-1", "web-2", min_backends=2)
    lb.see("web-2", LEFT)
    lb.advance(10.0)
    assert lb.state == "observing"


def test_of_two_drained_servers_one_that_has_just_returned_serves_before_one_that_is_down():
    lb = Balancer("web-1", "web-2")
    lb.drain("web-1")
    lb.advance(2.0)
    lb.drain("web-2")
    lb.see("web-1", LEAVING)
    lb.up = {"web-1"}
    lb.see("web-1", ALIVE)
    assert lb.draining == {"web-2"}


# --- servers of weight 0


def test_a_server_of_weight_zero_does_not_replace_the_last_server():
    lb = Balancer("web-1")
    lb.see("web-2", ALIVE, claim("web-2", weight=0))
    lb.advance(10.0)
    lb.drain("web-1")
    assert lb.draining == set()


def test_a_server_of_weight_zero_is_not_kept_as_the_last_server():
    lb = Balancer("web-2")
    lb.see("web-1", ALIVE, claim("web-1", weight=0))
    lb.advance(10.0)
    lb.drain("web-1", "web-2")
    assert lb.draining == {"web-1"}


def test_an_excluded_server_is_not_kept_as_the_last_server():
    lb = Balancer("web-1")
    lb.healths["web-1"] = Health.EXCLUDED
    lb.drain("web-1")
    assert lb.draining == {"web-1"}
