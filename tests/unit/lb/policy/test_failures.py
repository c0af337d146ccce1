"""A failed server is removed when gossip and HAProxy agree, but never while the load balancer is cut off."""

import math

import pytest
from msgspec.structs import replace

from lb.policy.decision import Change, Note, Reason, Topic
from lb.policy.health import Health
from lb.policy.rotation import Cause, ReportedCauses
from lb.policy.rules import CONFIRMATION_TIME, STALE_CHECK_TIME, VANISHED_TIME
from lb.policy.server_set import SLOW_POLL_INTERVAL, WARN_AFTER
from lb.policy.tracked_server import MemberObservation
from tests.unit.lb.policy.harness import (
    ALIVE,
    DEBOUNCE,
    FAILED,
    LEAVING,
    LEFT,
    Balancer,
    changes,
    registration,
    seeded,
)

SILENCE = CONFIRMATION_TIME[Health.DOWN]


def webs(count):
    return [f"web-{i}" for i in range(1, count + 1)]


@pytest.mark.parametrize(
    ("word", "seconds"), [(Health.REFUSED, 0.0), (Health.DOWN, 30.0), (Health.UNCHECKED, 60.0)]
)
def test_failed_server_is_removed_once_the_failure_has_been_confirmed_for_long_enough(word, seconds):
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": word}
    start = lb.now
    lb.observe("web-1", FAILED)
    lb.advance(100.0)
    assert [changes(d) for _, d in lb.swaps] == [[("web-1", "failed")]]
    assert lb.swaps[0][0] - start == pytest.approx(
        seconds + DEBOUNCE, abs=SLOW_POLL_INTERVAL if seconds else 0.001
    )
    assert lb.state == "observing"
    assert not lb.set.needs_health(lb.inputs)


def test_failed_server_without_a_health_check_is_reported_as_unconfirmed():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNCHECKED}
    lb.observe("web-1", FAILED)
    lb.advance(50.0)
    assert lb.state == "held(unconfirmed)"


def test_failure_that_is_refuted_in_time_changes_nothing():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", FAILED)
    assert lb.state == "settling"
    lb.advance(0.4)
    lb.observe("web-1", ALIVE)
    lb.advance(10.0)
    assert lb.decisions == []


def test_change_details_give_the_reporters_the_delay_and_the_health():
    lb = Balancer("web-1", "web-2")
    lb.statuses["web-1"] = FAILED
    lb.set.observe([MemberObservation("web-1", FAILED, (), ("lb-1", "web-2"))], lb.now)
    lb.poll()
    lb.advance(5.0)
    (details,) = lb.swaps[0][1].accounts
    assert details.change == Change("web-1", Reason.FAILED, "", "web")
    assert details.change.key == ("web-1", "web", "")
    assert details.said_by == ("lb-1", "web-2")
    assert details.seconds == pytest.approx(DEBOUNCE)
    assert details.health is Health.REFUSED


def test_failures_within_half_a_second_are_one_change():
    lb = Balancer(*webs(6))
    start = lb.now
    for member in webs(3):
        lb.observe(member, FAILED)
        lb.advance(0.2)
    lb.advance(5.0)
    assert lb.changed == [webs(3)]
    assert lb.swaps[0][0] - start == pytest.approx(DEBOUNCE)


def test_hosts_that_crash_together_are_removed_together():
    lb = Balancer(*webs(6))
    lb.suspects = set(webs(3))
    for member in webs(3):
        lb.observe(member, FAILED)
        lb.suspects.remove(member)
        lb.advance(2.0)
        assert (lb.state, lb.swaps) == ("settling", []) or member == "web-3"
    assert lb.changed == [webs(3)]


def test_arrivals_and_leaves_do_not_wait_for_suspects():
    lb = Balancer(*webs(4))
    lb.suspects = {"web-1"}
    lb.observe("web-5", ALIVE)
    lb.advance(DEBOUNCE)
    lb.observe("web-2", LEFT)
    lb.advance(2 * DEBOUNCE)
    assert lb.changed == [["web-5"], ["web-2"]]


# --- the health check must confirm a failure


def test_server_that_is_up_is_not_removed_when_its_agent_fails():
    lb = Balancer("web-1", "web-2", "web-3", "web-4")
    lb.up = {"web-1", "web-2", "web-3", "web-4"}
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, FAILED)
    assert lb.set.needs_health(lb.inputs)
    lb.advance(1.0)
    assert lb.state == "waiting(disputed)"
    lb.advance(120.0)
    assert (lb.state, lb.swaps) == ("held(disputed)", [])
    assert lb.notes == tuple(Note(f"web-{i}", Topic.HELD, "disputed") for i in (1, 2, 3))
    assert lb.set.kept == ("web-1", "web-2", "web-3")


def test_dispute_ends_when_the_health_check_fails():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", FAILED)
    lb.advance(100.0)
    lb.up = {"web-2"}
    lb.advance(SLOW_POLL_INTERVAL + DEBOUNCE)
    assert (lb.changed, lb.state) == ([["web-1"]], "observing")


@pytest.mark.parametrize(("status", "servers"), [(ALIVE, ["web-1", "web-2"]), (LEFT, ["web-2"])])
def test_a_dispute_ends_when_the_member_returns_or_leaves(status, servers):
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.observe("web-1", FAILED)
    lb.advance(100.0)
    lb.observe("web-1", status)
    lb.advance(1.0)
    assert (lb.state, lb.servers) == ("observing", servers)


def test_a_disputed_server_does_not_delay_the_removal_of_others():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.up = {"web-1", "web-3"}
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(DEBOUNCE)
    assert lb.changed == [["web-2"]]


def test_disputed_server_counts_as_serving():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.state, lb.servers) == ("held(disputed)", ["web-1"])


def test_failed_server_is_kept_while_haproxy_does_not_respond():
    lb = Balancer("web-1", "web-2")
    lb.healths = {"web-1": Health.UNKNOWN}
    lb.observe("web-1", FAILED)
    lb.advance(120.0)
    assert (lb.state, lb.swaps) == ("held(unconfirmed)", [])
    lb.healths = {}
    lb.advance(SLOW_POLL_INTERVAL + DEBOUNCE)
    assert lb.servers == ["web-2"]


def test_unresponsive_server_is_down_even_if_its_health_check_passes():
    lb = Balancer("web-1", "web-2")
    lb.up = {"web-1", "web-2"}
    lb.unresponsive = {"web-1"}
    lb.observe("web-1", FAILED)
    assert lb.draining == {"web-1"}
    lb.advance(SILENCE + 2.0)
    assert lb.changed == [["web-1"]]


# --- an unreachable server may come back


def test_unreachable_server_is_kept_for_30_seconds():
    lb = Balancer("web-1", "web-2")
    lb.unreachable = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.advance(SILENCE - 1.0)
    assert (lb.state, lb.notes, lb.swaps) == ("held(silent)", (Note("web-1", Topic.HELD, "silent"),), [])
    lb.advance(3.0)
    assert lb.servers == ["web-2"]


def test_unreachable_server_is_removed_as_soon_as_its_host_refuses_connections():
    lb = Balancer("web-1", "web-2")
    lb.unreachable = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.advance(WARN_AFTER + 1.0)
    lb.unreachable = set()
    lb.advance(SLOW_POLL_INTERVAL)
    assert lb.changed == [["web-1"]]


def test_an_outage_of_twenty_seconds_changes_nothing():
    lb = Balancer(*webs(9))
    for _ in range(10):
        lb.unreachable = {"web-1", "web-2"}
        for member in ("web-1", "web-2"):
            lb.observe(member, FAILED)
        lb.advance(20.0)
        for member in ("web-1", "web-2"):
            lb.observe(member, ALIVE)
        lb.advance(20.0)
    assert lb.swaps == []


def test_confirmation_time_restarts_when_an_unreachable_server_is_briefly_up():
    lb = Balancer(*webs(9))
    lb.unreachable = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.advance(20.0)
    lb.up = set(webs(9))
    lb.advance(1.0)
    lb.advance(STALE_CHECK_TIME)
    lb.up = None
    lb.advance(SILENCE - 2.0)
    assert lb.swaps == []
    lb.advance(3.0)
    assert lb.changed == [["web-1"]]


def vanish(lb, member):
    lb.unreachable.add(member)
    lb.statuses[member] = FAILED
    lb.set.observe([MemberObservation(member, FAILED, has_second_opinion=True)], lb.now)
    lb.poll()


@pytest.mark.parametrize(("unreachable", "swaps"), [(1, 1), (3, 1), (4, 0)])
def test_vanished_host_is_removed_at_once_unless_most_hosts_are_unreachable(unreachable, swaps):
    lb = Balancer(*webs(5))
    lb.healths = dict.fromkeys(webs(unreachable), Health.DOWN)
    vanish(lb, "web-1")
    lb.healths = {}  # after a partition, the servers recover one by one
    lb.advance(1.0)
    assert len(lb.swaps) == swaps


def test_removal_of_a_vanished_host_does_not_wait_for_the_next_health_poll():
    lb = Balancer(*webs(3))
    vanish(lb, "web-1")
    removable = lb.now + VANISHED_TIME
    lb.advance(0.2)
    lb.poll()  # any event shifts the later polls
    lb.advance(1.0)
    assert [at for at, _ in lb.swaps] == [removable]


def test_host_that_returns_just_after_it_was_declared_failed_keeps_its_server():
    lb = Balancer(*webs(3))
    vanish(lb, "web-1")
    lb.advance(0.45)
    lb.unreachable.clear()
    lb.observe("web-1", ALIVE)
    lb.advance(SILENCE)
    assert lb.swaps == []


@pytest.mark.parametrize(("sticky", "early_swaps"), [("web", 0), ("api", 1)])
def test_vanished_host_stays_longer_only_in_a_backend_with_sticky_clients(sticky, early_swaps):
    lb = Balancer(*webs(3))
    lb.sticky_backends = {sticky}
    vanish(lb, "web-1")
    lb.advance(7.9)
    assert len(lb.swaps) == early_swaps
    lb.advance(1.1)
    assert lb.changed == [["web-1"]]


@pytest.mark.parametrize("cause", [Cause.STALLED, Cause.UNRESPONSIVE])
def test_hung_server_counts_as_down_although_it_passes_its_check(cause):
    key = "web-1", "web", ""
    inputs = replace(Balancer("web-1").inputs, reported=ReportedCauses({cause: {key: None}}))
    assert inputs.health(key) is Health.DOWN


def test_sticky_clients_do_not_delay_the_removal_of_a_server_that_refuses_connections():
    lb = Balancer(*webs(3))
    lb.sticky_backends = {"web"}
    lb.observe("web-1", FAILED)
    lb.advance(1.0)
    assert lb.changed == [["web-1"]]


def test_host_that_vanished_during_a_partition_gets_the_long_wait_afterwards():
    lb = Balancer(*webs(3))
    lb.lost = 9
    vanish(lb, "web-1")
    lb.lost = 0
    lb.advance(SILENCE - 1.0)
    assert lb.swaps == []


def test_vanished_host_stays_while_the_balancers_local_health_is_poor():
    lb = Balancer(*webs(3))
    lb.local_health = 1
    vanish(lb, "web-1")
    lb.advance(10.0)
    assert lb.swaps == []
    lb.local_health = 0
    lb.poll()
    assert lb.changed == [["web-1"]]


def test_server_that_outlived_its_agent_gets_the_long_wait_in_that_failure_only():
    lb = Balancer(*webs(3))
    lb.up = set(webs(3))
    vanish(lb, "web-1")
    lb.advance(STALE_CHECK_TIME)
    lb.up = None
    lb.advance(SILENCE - 2.0)
    assert lb.swaps == []
    lb.observe("web-1", ALIVE)
    vanish(lb, "web-1")
    lb.advance(1.0)
    assert lb.changed == [["web-1"]]


def test_check_that_passed_just_before_the_host_vanished_does_not_prolong_the_wait():
    lb = Balancer(*webs(3))
    lb.up = set(webs(3))
    vanish(lb, "web-1")
    lb.advance(STALE_CHECK_TIME - 0.5)
    lb.up = None
    lb.advance(1.0)
    assert lb.changed == [["web-1"]]


def test_refused_connection_counts_in_the_minority_unless_only_gossip_is_cut_off():
    lb = Balancer(*webs(3))
    lb.lost, lb.up = 9, {"web-2", "web-3"}
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(STALE_CHECK_TIME)
    lb.up = {"web-3"}
    lb.advance(60.0)
    assert lb.changed == [["web-1"]]


# --- the last servers


@pytest.mark.parametrize("word", [Health.REFUSED, Health.DOWN, Health.UNCHECKED])
def test_last_servers_are_kept_while_other_changes_go_ahead(word):
    lb = Balancer("web-1", "web-2")
    lb.healths = dict.fromkeys(("web-1", "web-2"), word)
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(100.0)
    assert lb.state == "held(min_backends)"
    assert lb.notes == tuple(Note(member, Topic.HELD, "min_backends") for member in ("web-1", "web-2"))
    lb.up = set()
    lb.observe("web-3", ALIVE)
    lb.advance(60.0)
    assert lb.servers == ["web-1", "web-2", "web-3"]  # configured, but not UP
    lb.up = {"web-3"}
    lb.advance(SLOW_POLL_INTERVAL)
    assert lb.servers == ["web-3"]


def test_backend_keeps_the_configured_minimum_of_servers():
    lb = Balancer("web-1", "web-2", "web-3", min_backends=2)
    lb.observe("web-1", FAILED)
    lb.advance(5.0)
    assert lb.servers == ["web-2", "web-3"]
    lb.observe("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.servers, lb.state) == (["web-2", "web-3"], "held(min_backends)")


def test_last_server_that_returns_is_no_longer_held():
    lb = Balancer("web-1")
    lb.observe("web-1", FAILED)
    lb.advance(10.0)
    lb.observe("web-1", ALIVE)
    assert (lb.state, lb.notes, lb.swaps) == ("observing", (), [])


def test_a_last_server_may_leave_after_its_failure():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(5.0)
    lb.observe("web-1", LEFT)
    lb.advance(1.0)
    assert changes(lb.swaps[0][1]) == [("web-1", "left")]
    assert lb.state == "held(min_backends)"


def test_leaving_server_does_not_count_towards_the_minimum():
    lb = Balancer("web-1", "web-2")
    lb.observe("web-1", LEAVING)
    lb.observe("web-2", FAILED)
    lb.advance(60.0)
    assert (lb.state, lb.draining, lb.servers) == ("held(min_backends)", set(), ["web-1", "web-2"])


def test_held_backend_does_not_hold_another_backend():
    lb = Balancer("web-1", "web-2")
    lb.observe("api-3", ALIVE, registration("api-3", backend="api"))
    lb.advance(5.0)
    lb.decisions.clear()
    lb.observe("api-3", FAILED, registration("api-3", backend="api"))
    lb.observe("web-1", FAILED)
    lb.advance(5.0)
    assert (lb.changed, lb.state) == ([["web-1"]], "held(min_backends)")


def test_state_lists_all_reasons_for_keeping_servers():
    lb = Balancer("web-1", "web-2", min_backends=2)
    lb.up = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.advance(60.0)
    assert lb.state == "held(disputed,min_backends)"


# --- a balancer that is cut off


def test_deploy_that_an_isolated_balancer_cannot_see_removes_no_server():
    lb = Balancer(*webs(3))
    lb.up = set(webs(3))
    lb.others = 0  # as with a wrong key: only gossip is cut off
    for member in webs(3):
        lb.observe(member, FAILED)
    lb.advance(3600.0)
    for member in webs(3):
        lb.up = set(webs(3)) - {member}
        lb.advance(3.0)
        assert lb.state == "held(disputed,minority)"
        assert Note(member, Topic.HELD, "minority") in lb.notes
    assert lb.servers == webs(3)


def test_health_results_from_the_time_of_isolation_do_not_count_afterwards():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.unreachable = {"web-1"}
    lb.others = 0
    lb.observe("web-1", FAILED)
    lb.advance(60.0)
    lb.others = 3
    lb.advance(SILENCE - 1.0)
    assert lb.swaps == []
    lb.advance(3.0)
    assert lb.changed == [["web-1"]]


def test_members_that_return_when_isolation_ends_are_never_removed():
    lb = Balancer("web-1", "web-2", "web-3")
    lb.unreachable = {"web-1", "web-2", "web-3"}
    lb.isolate()
    lb.advance(10.0)
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, FAILED)
    lb.advance(300.0)
    lb.reconnect()
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, ALIVE)
        lb.advance(0.6)
    lb.advance(10.0)
    assert (lb.decisions, lb.state) == ([], "observing")


def test_isolation_without_failures_is_only_reported():
    lb = Balancer("web-1")
    lb.isolate()
    lb.advance(4.5)
    assert lb.state == "degraded(isolated)"
    lb.others = 0
    assert lb.state == "empty"


def test_the_end_of_isolation_is_noticed_without_any_event():
    lb = Balancer()
    lb.isolate()
    lb.advance(5.0)
    lb.observe("web-1", ALIVE)  # the first member that this balancer knows, before its first packet
    assert lb.state == "degraded(isolated)"
    assert lb.set.next_deadline() <= lb.now + 1.0


def test_balancer_in_the_minority_keeps_failed_servers():
    lb = Balancer(*webs(9))
    lb.others, lb.lost = 3, 5
    lb.unreachable = {"web-1"}
    lb.observe("web-1", FAILED)
    lb.advance(300.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.lost = 4  # half of a cluster is not a minority
    lb.advance(SILENCE + SLOW_POLL_INTERVAL + DEBOUNCE)
    assert lb.changed == [["web-1"]]


@pytest.mark.parametrize("lost", [0, 100])
def test_failures_delay_neither_arrivals_nor_leaves_nor_replacements(lost):
    lb = Balancer(*webs(6))
    lb.lost = lost
    lb.unreachable = set(webs(4))
    for member in webs(4):
        lb.observe(member, FAILED)
    lb.advance(6.0)
    lb.observe("web-7", ALIVE)
    lb.observe("web-8", ALIVE, registration("web-8", 1))
    lb.observe("web-5", LEFT)
    lb.advance(2.0)
    assert lb.servers == ["web-2", "web-3", "web-4", "web-6", "web-7", "web-8"]


# --- servers restored from the previous run


def test_restored_server_is_removed_once_peers_are_reachable_and_it_is_down():
    lb = seeded("web-1", "web-2")
    lb.others = 0
    lb.up = {"web-1"}
    lb.advance(60.0)
    assert (lb.state, lb.decisions) == ("held(disputed,minority)", [])
    lb.others = 3
    lb.observe("web-1", ALIVE)
    lb.advance(SLOW_POLL_INTERVAL)
    (details,) = lb.swaps[0][1].accounts
    assert (details.change, details.said_by) == (Change("web-2", Reason.ABSENT, "", "web"), ())


def test_restored_servers_delay_neither_arrivals_nor_leaves_nor_replacements():
    lb = seeded("web-1", "web-2", "web-3", "web-4")
    lb.up = {"web-3", "web-4"}
    lb.observe("web-5", ALIVE)
    lb.observe("web-1", LEFT, None)
    lb.observe("web-6", ALIVE, registration("web-6", 2))
    lb.advance(2.5)
    assert lb.servers == ["web-3", "web-4", "web-5", "web-6"]


def test_balancer_without_peers_keeps_the_restored_servers():
    lb = seeded("web-1", "web-2")
    lb.isolated_since = -math.inf
    lb.others = 0
    lb.advance(120.0)
    assert (lb.state, lb.servers) == ("held(minority)", ["web-1", "web-2"])


def test_empty_restored_configuration_causes_no_wait():
    lb = seeded()
    assert lb.set.next_deadline() == math.inf
    assert lb.state == "observing"


@pytest.mark.parametrize("word", [Health.UP, Health.UNCHECKED, Health.UNKNOWN])
def test_server_that_gossip_never_mentioned_is_kept_unless_it_is_down(word):
    lb = seeded("web-1", "web-2", "web-3")
    lb.healths = dict.fromkeys(("web-1", "web-2", "web-3"), word)
    lb.observe("web-4", ALIVE)
    lb.advance(120.0)
    assert lb.servers == ["web-1", "web-2", "web-3", "web-4"]
    assert lb.state == ("held(disputed)" if word is Health.UP else "held(unconfirmed)")
    lb.healths = {}
    lb.advance(SLOW_POLL_INTERVAL + DEBOUNCE)
    assert lb.servers == ["web-4"]


# --- complete scenarios


def test_only_server_is_kept_when_it_is_killed():
    lb = Balancer("web-1", start=0.0)
    lb.isolate()
    lb.suspects = {"web-1"}
    lb.advance(5.5)
    lb.suspects = set()
    lb.observe("web-1", FAILED)
    lb.others = 0
    lb.advance(100.0)
    assert (lb.swaps, lb.state, lb.servers) == ([], "held(minority)", ["web-1"])


def test_one_of_two_servers_is_removed_within_eight_seconds_of_a_kill_without_a_hold():
    lb = Balancer("web-1", "web-2", start=0.0)
    killed = lb.now
    lb.advance(1.0)
    lb.suspects = {"web-1"}
    lb.advance(5.6)
    lb.suspects = set()
    lb.observe("web-1", FAILED)
    states = {lb.state}
    while lb.servers != ["web-2"]:
        lb.advance(0.1)
        states.add(lb.state)
    assert lb.now - killed <= 8.0
    assert states == {"settling", "observing"}
    assert len(lb.swaps) == 1


def test_two_killed_servers_are_kept_until_new_servers_are_up():
    lb = Balancer("web-1", "web-2", start=0.0)
    lb.isolate()
    lb.suspects = {"web-1", "web-2"}
    lb.up = set()
    lb.advance(6.0)
    lb.suspects = set()
    lb.observe("web-1", FAILED)
    lb.observe("web-2", FAILED)
    lb.others = 0
    lb.advance(60.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.reconnect()
    lb.others = 3
    lb.observe("web-3", ALIVE, registration("web-3", 1))  # at a reused address
    assert lb.servers == ["web-2", "web-3"]
    lb.advance(0.3)
    lb.observe("web-4", ALIVE)
    lb.advance(1.0)
    assert lb.servers == ["web-2", "web-3", "web-4"]
    lb.up = {"web-3", "web-4"}
    lb.advance(SLOW_POLL_INTERVAL + DEBOUNCE)
    assert (lb.servers, lb.state) == (["web-3", "web-4"], "observing")


def test_balancer_cut_off_for_five_minutes_removes_no_server():
    lb = Balancer("web-1", "web-2", "web-3", start=0.0)
    lb.isolate()
    lb.suspects = {"web-1", "web-2", "web-3"}
    lb.advance(6.0)
    lb.suspects = set()
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, FAILED)
    lb.others = 0
    lb.advance(300.0)
    assert (lb.state, lb.swaps) == ("held(minority)", [])
    lb.reconnect()
    lb.others = 3
    for member in ("web-1", "web-2", "web-3"):
        lb.observe(member, ALIVE)
    assert (lb.state, lb.swaps) == ("observing", [])
