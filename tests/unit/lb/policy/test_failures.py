"""Failed servers go when gossip and HAProxy agree, and never while this balancer is cut off."""

import math

import pytest

from lb.policy.decision import Change, Note, Reason, Topic
from lb.policy.health import Health
from lb.policy.rules import CONFIRMATION_TIME
from lb.policy.server_set import SLOW_POLL_INTERVAL, WARN_AFTER
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import ALIVE, FAILED, LEAVING, LEFT, Balancer, Q, changes, claim, seeded

SILENCE = CONFIRMATION_TIME[Health.DOWN]


def webs(count):
    return [f"web-{i}" for i in range(1, count + 1)]


@pytest.mark.parametrize(
    ("word", "seconds"), [(Health.REFUSED, 0.0), (Health.DOWN, 30.0), (Health.UNCHECKED, 60.0)]
)
def test_a_failed_server_goes_when_both_witnesses_have_agreed_for_long_enough(word, seconds):
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": word}
    start = lb.now
    lb.see("web-1", FAILED)
    lb.advance(100.0)
    assert [changes(d) for _, d in lb.swaps] == [[("web-1", "failed")]]
    assert lb.swaps[0][0] - start == pytest.approx(seconds + Q, abs=SLOW_POLL_INTERVAL if seconds else 0.001)
    assert lb.state == "observing"
    assert not lb.set.needs_health(lb.view)


def test_a_person_is_told_that_a_server_without_a_check_has_no_second_witness():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNCHECKED}
    lb.see("web-1", FAILED)
    lb.advance(50.0)
    assert lb.state == "held(unconfirmed)"


def test_a_failure_that_is_taken_back_in_time_changes_nothing():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", FAILED)
    assert lb.state == "settling"
    lb.advance(0.4)
    lb.see("web-1", ALIVE)
    lb.advance(10.0)
    assert lb.decisions == []


def test_an_account_tells_who_said_it_how_long_it_took_and_what_haproxy_said():
    lb = Balancer("web-1", "web-2")
    lb.statuses["web-1"] = FAILED
    lb.set.observe([MemberObservation("web-1", FAILED, (), ("lb-1", "web-2"))], lb.now)
    lb.poll()
    lb.advance(5.0)
    (account,) = lb.swaps[0][1].accounts
    assert account.change == Change("web-1", Reason.FAILED, "", "web")
    assert account.change.key == ("web-1", "web", "")
    assert account.said_by == ("lb-1", "web-2")
    assert account.seconds == pytest.approx(Q)
    assert account.health is Health.REFUSED


def test_failures_within_half_a_second_are_one_change():
    lb = Balancer(*webs(6))
    start = lb.now
    for member in webs(3):
        lb.see(member, FAILED)
        lb.advance(0.2)
    lb.advance(5.0)
    assert lb.changed == [webs(3)]
    assert lb.swaps[0][0] - start == pytest.approx(Q)


def test_hosts_that_die_together_go_together():
    lb = Balancer(*webs(6))
    lb.suspects = set(webs(3))
    for member in webs(3):
        lb.see(member, FAILED)
        lb.suspects.remove(member)
        lb.advance(2.0)
        assert (lb.state, lb.swaps) == ("settling", []) or member == "web-3"
    assert lb.changed == [webs(3)]


def test_a_newcomer_and_a_leaver_do_not_wait_until_nobody_is_suspected():
    lb = Balancer(*webs(4))
    lb.suspects = {"web-1"}
    lb.see("web-5", ALIVE)
    lb.advance(Q)
    lb.see("web-2", LEFT)
    lb.advance(2 * Q)
    assert lb.changed == [["web-5"], ["web-2"]]


# --- HAProxy is the second witness


def test_a_server_that_haproxy_calls_up_is_not_removed_for_its_agents_failure():
    lb = Balancer("web-1", "web-2", "web-3", "web-4")
    lb.up = {"web-1", "web-2", "web-3", "web-4"}
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, FAILED)
    assert lb.set.needs_health(lb.view)
    lb.advance(1.0)
    assert lb.state == "waiting(disputed)"
    lb.advance(120.0)
    assert (lb.state, lb.swaps) == ("held(disputed)", [])
    assert lb.notes == tuple(Note(f"web-{i}", Topic.HELD, "disputed") for i in (1, 2, 3))
    assert lb.set.kept == ("web-1", "web-2", "web-3")


def test_a_dispute_ends_when_haproxy_agrees():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", FAILED)
    lb.advance(100.0)
    lb.up = {"web-2"}
    lb.advance(SLOW_POLL_INTERVAL + Q)
    assert (lb.changed, lb.state) == ([["web-1"]], "observing")


@pytest.mark.parametrize(("status", "servers"), [(ALIVE, ["web-1", "web-2"]), (LEFT, ["web-2"])])
def test_a_dispute_ends_when_the_member_returns_or_leaves(status, servers):
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.see("web-1", FAILED)
    lb.advance(100.0)
    lb.see("web-1", status)
    lb.advance(1.0)
    assert (lb.state, lb.servers) == ("observing", servers)


def test_a_disputed_server_does_not_delay_the_removal_of_others():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.up = {"web-1", "web-3"}
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.advance(Q)
    assert lb.changed == [["web-2"]]


def test_a_disputed_server_counts_as_one_that_stays():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1"}
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.state, lb.servers) == ("held(disputed)", ["web-1"])


def test_while_haproxy_does_not_answer_a_failed_server_stays():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNKNOWN}
    lb.see("web-1", FAILED)
    lb.advance(120.0)
    assert (lb.state, lb.swaps) == ("held(unconfirmed)", [])
    lb.healths = {}
    lb.advance(SLOW_POLL_INTERVAL + Q)
    assert lb.servers == ["web-2"]


def test_a_server_that_answers_no_request_is_down_whatever_its_checks_say():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.mute = {"web-1"}
    lb.see("web-1", FAILED)
    assert lb.draining == {"web-1"}
    lb.advance(SILENCE + 2.0)
    assert lb.changed == [["web-1"]]


# --- who is silent may return


def test_a_silent_server_stays_for_half_a_minute():
    lb = Balancer("web-1", "web-2")
    lb.dark = {"web-1"}
    lb.see("web-1", FAILED)
    lb.advance(SILENCE - 1.0)
    assert (lb.state, lb.notes, lb.swaps) == ("held(silent)", (Note("web-1", Topic.HELD, "silent"),), [])
    lb.advance(3.0)
    assert lb.servers == ["web-2"]


def test_a_silent_server_goes_as_soon_as_its_host_refuses_connections():
    lb = Balancer("web-1", "web-2")
    lb.dark = {"web-1"}
    lb.see("web-1", FAILED)
    lb.advance(WARN_AFTER + 1.0)
    lb.dark = set()
    lb.advance(SLOW_POLL_INTERVAL)
    assert lb.changed == [["web-1"]]


def test_an_outage_of_twenty_seconds_changes_nothing():
    lb = Balancer(*webs(9))
    for _ in range(10):
        lb.dark = {"web-1", "web-2"}
        for member in ("web-1", "web-2"):
            lb.see(member, FAILED)
        lb.advance(20.0)
        for member in ("web-1", "web-2"):
            lb.see(member, ALIVE)
        lb.advance(20.0)
    assert lb.swaps == []


def test_a_silent_server_that_is_up_in_between_begins_again():
    lb = Balancer(*webs(9))
    lb.dark = {"web-1"}
    lb.see("web-1", FAILED)
    lb.advance(20.0)
    lb.up = set(webs(9))
    lb.advance(1.0)
    lb.up = None
    lb.advance(SILENCE - 1.0)
    assert lb.swaps == []
    lb.advance(3.0)
    assert lb.changed == [["web-1"]]


# --- the last servers


@pytest.mark.parametrize("word", [Health.REFUSED, Health.DOWN, Health.UNCHECKED])
def test_the_last_servers_stay_and_everything_else_goes_on(word):
    lb = Balancer("web-1", "web-2")
    lb.healths = dict.fromkeys(("web-1", "web-2"), word)
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.advance(100.0)
    assert lb.state == "held(min_backends)"
    assert lb.notes == tuple(Note(member, Topic.HELD, "min_backends") for member in ("web-1", "web-2"))
    lb.up = set()
    lb.see("web-3", ALIVE)
    lb.advance(60.0)
    assert lb.servers == ["web-1", "web-2", "web-3"]  # it is there, but not UP
    lb.up = {"web-3"}
    lb.advance(SLOW_POLL_INTERVAL)
    assert lb.servers == ["web-3"]


def test_a_backend_keeps_as_many_as_a_person_wants():
    lb = Balancer("web-1", "web-2", "web-3", min_backends=2)
    lb.see("web-1", FAILED)
    lb.advance(5.0)
    assert lb.servers == ["web-2", "web-3"]
    lb.see("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.servers, lb.state) == (["web-2", "web-3"], "held(min_backends)")


def test_a_last_server_that_returns_is_held_no_longer():
    lb = Balancer("web-1")
    lb.see("web-1", FAILED)
    lb.advance(10.0)
    lb.see("web-1", ALIVE)
    assert (lb.state, lb.notes, lb.swaps) == ("observing", (), [])


def test_a_last_server_may_leave_after_its_failure():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.advance(5.0)
    lb.see("web-1", LEFT)
    lb.advance(1.0)
    assert changes(lb.swaps[0][1]) == [("web-1", "left")]
    assert lb.state == "held(min_backends)"


def test_a_leaver_is_nobody_to_fall_back_on():
    lb = Balancer("web-1", "web-2")
    lb.see("web-1", LEAVING)
    lb.see("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.state, lb.draining, lb.servers) == ("held(min_backends)", set(), ["web-1", "web-2"])


def test_one_backend_held_does_not_hold_another():
    lb = Balancer("web-1", "web-2")
    lb.see("api-3", ALIVE, claim("api-3", backend="api"))
    lb.advance(5.0)
    lb.decisions.clear()
    lb.see("api-3", FAILED, claim("api-3", backend="api"))
    lb.see("web-1", FAILED)
    lb.advance(5.0)
    assert (lb.changed, lb.state) == ([["web-1"]], "held(min_backends)")


def test_different_reasons_to_stay_are_named_together():
    lb = Balancer("web-1", "web-2", min_backends=2)
    lb.up = {"web-1"}
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.advance(60.0)
    assert lb.state == "held(disputed,min_backends)"


# --- a balancer that is cut off


def test_a_deploy_behind_the_back_of_a_balancer_that_hears_nobody_takes_no_server_out():
    lb = Balancer(*webs(3))
    lb.up = set(webs(3))
    lb.others = 0  # as with a wrong key: only gossip is cut off
    for member in webs(3):
        lb.see(member, FAILED)
    lb.advance(3600.0)
    for member in webs(3):
        lb.up = set(webs(3)) - {member}
        lb.advance(3.0)
        assert lb.state == "held(disputed,minority)"
        assert Note(member, Topic.HELD, "minority") in lb.notes
    assert lb.servers == webs(3)


def test_what_was_learnt_while_cut_off_does_not_count_afterwards():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.dark = {"web-1"}
    lb.others = 0
    lb.see("web-1", FAILED)
    lb.advance(60.0)
    lb.others = 3
    lb.advance(SILENCE - 1.0)
    assert lb.swaps == []
    lb.advance(3.0)
    assert lb.changed == [["web-1"]]


def test_members_that_return_when_isolation_ends_were_never_out():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.dark = {"web-1", "web-2", "web-3"}
    lb.fall_silent()
    lb.advance(10.0)
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, FAILED)
    lb.advance(300.0)
    lb.hear()
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, ALIVE)
        lb.advance(0.6)
    lb.advance(10.0)
    assert (lb.decisions, lb.state) == ([], "observing")


def test_isolation_without_failures_is_only_said():
    lb = Balancer("web-1")
    lb.fall_silent()
    lb.advance(4.5)
    assert lb.state == "degraded(isolated)"
    lb.others = 0
    assert lb.state == "empty"


def test_the_end_of_isolation_is_noticed_without_any_event():
    lb = Balancer()
    lb.fall_silent()
    lb.advance(5.0)
    lb.see("web-1", ALIVE)  # the first member that this balancer knows, before its first packet
    assert lb.state == "degraded(isolated)"
    assert lb.set.next_deadline() <= lb.now + 1.0


def test_on_the_smaller_side_of_a_cluster_servers_stay():
    lb = Balancer(*webs(9))
    lb.others, lb.lost = 3, 5
    lb.see("web-1", FAILED)
    lb.advance(300.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.lost = 4  # half of a cluster is no minority
    lb.advance(SLOW_POLL_INTERVAL + Q)
    assert lb.changed == [["web-1"]]


@pytest.mark.parametrize("lost", [0, 100])
def test_failures_delay_neither_arrivals_nor_leaves_nor_replacements(lost):
    lb = Balancer(*webs(6))
    lb.lost = lost
    lb.dark = set(webs(4))
    for member in webs(4):
        lb.see(member, FAILED)
    lb.advance(6.0)
    lb.see("web-7", ALIVE)
    lb.see("web-8", ALIVE, claim("web-8", 1))
    lb.see("web-5", LEFT)
    lb.advance(2.0)
    assert lb.servers == ["web-2", "web-3", "web-4", "web-6", "web-7", "web-8"]


# --- an old file


def test_what_an_old_file_has_goes_when_others_are_heard_and_haproxy_agrees():
    lb = seeded("web-1", "web-2")
    lb.others = 0
    lb.up = {"web-1"}
    lb.advance(60.0)
    assert (lb.state, lb.decisions) == ("held(disputed,minority)", [])
    lb.others = 3
    lb.see("web-1", ALIVE)
    lb.advance(SLOW_POLL_INTERVAL)
    (account,) = lb.swaps[0][1].accounts
    assert (account.change, account.said_by) == (Change("web-2", Reason.ABSENT, "", "web"), ())


def test_an_old_file_delays_neither_arrivals_nor_leaves_nor_replacements():
    lb = seeded("web-1", "web-2", "web-3", "web-4")
    lb.up = {"web-3", "web-4"}
    lb.see("web-5", ALIVE)
    lb.see("web-1", LEFT, None)
    lb.see("web-6", ALIVE, claim("web-6", 2))
    lb.advance(2.5)
    assert lb.servers == ["web-3", "web-4", "web-5", "web-6"]


def test_a_balancer_that_finds_nobody_keeps_the_old_file():
    lb = seeded("web-1", "web-2")
    lb.silent_since = -math.inf
    lb.others = 0
    lb.advance(120.0)
    assert (lb.state, lb.servers) == ("held(minority)", ["web-1", "web-2"])


def test_an_empty_old_file_is_no_reason_to_wait():
    lb = seeded()
    assert lb.set.next_deadline() == math.inf
    assert lb.state == "observing"


@pytest.mark.parametrize("word", [Health.UP, Health.UNCHECKED, Health.UNKNOWN])
def test_a_server_that_nobody_has_mentioned_stays_unless_haproxy_calls_it_down(word):
    lb = seeded("web-1", "web-2", "web-3")
    lb.healths = dict.fromkeys(("web-1", "web-2", "web-3"), word)
    lb.see("web-4", ALIVE)
    lb.advance(120.0)
    assert lb.servers == ["web-1", "web-2", "web-3", "web-4"]
    assert lb.state == ("held(disputed)" if word is Health.UP else "held(unconfirmed)")
    lb.healths = {}
    lb.advance(SLOW_POLL_INTERVAL + Q)
    assert lb.servers == ["web-4"]


# --- the walk-throughs of the design


def test_one_web_killed_stays():
    lb = Balancer("web-1", start=0.0)
    lb.fall_silent()
    lb.suspects = {"web-1"}
    lb.advance(5.5)
    lb.suspects = set()
    lb.see("web-1", FAILED)
    lb.others = 0
    lb.advance(100.0)
    assert (lb.swaps, lb.state, lb.servers) == ([], "held(minority)", ["web-1"])


def test_two_webs_one_killed_is_out_within_eight_seconds_in_one_swap_without_a_hold():
    lb = Balancer("web-1", "web-2", start=0.0)
    killed = lb.now
    lb.advance(1.0)
    lb.suspects = {"web-1"}
    lb.advance(5.6)
    lb.suspects = set()
    lb.see("web-1", FAILED)
    states = {lb.state}
    while lb.servers != ["web-2"]:
        lb.advance(0.1)
        states.add(lb.state)
    assert lb.now - killed <= 8.0
    assert states == {"settling", "observing"}
    assert len(lb.swaps) == 1


def test_two_webs_both_killed_are_kept_until_newcomers_are_up():
    lb = Balancer("web-1", "web-2", start=0.0)
    lb.fall_silent()
    lb.suspects = {"web-1", "web-2"}
    lb.up = set()
    lb.advance(6.0)
    lb.suspects = set()
    lb.see("web-1", FAILED)
    lb.see("web-2", FAILED)
    lb.others = 0
    lb.advance(60.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.hear()
    lb.others = 3
    lb.see("web-3", ALIVE, claim("web-3", 1))  # at a reused address
    assert lb.servers == ["web-2", "web-3"]
    lb.advance(0.3)
    lb.see("web-4", ALIVE)
    lb.advance(1.0)
    assert lb.servers == ["web-2", "web-3", "web-4"]
    lb.up = {"web-3", "web-4"}
    lb.advance(SLOW_POLL_INTERVAL + Q)
    assert (lb.servers, lb.state) == (["web-3", "web-4"], "observing")


def test_a_balancer_cut_off_for_five_minutes_removes_nobody():
    lb = Balancer("web-1", "web-2", "web-3", start=0.0)
    lb.fall_silent()
    lb.suspects = {"web-1", "web-2", "web-3"}
    lb.advance(6.0)
    lb.suspects = set()
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, FAILED)
    lb.others = 0
    lb.advance(300.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.hear()
    lb.others = 3
    for member in ("web-1", "web-2", "web-3"):
        lb.see(member, ALIVE)
    assert (lb.state, lb.swaps) == ("observing", [])
