"""Tests for the roster's status transitions, and for pruning, reaping and size limits."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.effects import Effect, MemberEvent, MemberFailed
from gossip.serf.members import MemberStatus
from gossip.serf.roster import MAX_REAPED, NOTABLE_DEPARTURES, REAP, PruneDue, Roster
from gossip.serf.tags import encode_tags
from gossip.swim.config import SwimConfig
from gossip.swim.evidence import Evidence
from gossip.swim.timers import Deadlines
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.swim.harness import address_of, alive

ALIVE, LEAVING, LEFT, FAILED = (
    MemberStatus.ALIVE,
    MemberStatus.LEAVING,
    MemberStatus.LEFT,
    MemberStatus.FAILED,
)
PRUNE_DELAY = 6.0
EVIDENCE = Evidence("n2")


class Harness:
    """A roster with its timers and a record of its effects."""

    def __init__(self, config: SerfConfig | None = None) -> None:
        self.effects: list[Effect] = []
        self.deadlines = Deadlines()
        self.roster = Roster(config or SerfConfig(), self.deadlines, self.effects.append)

    def put(self, name: str, status: MemberStatus, now: float = 0.0) -> None:
        """Bring the member `name` into `status`, using SWIM notifications and intents."""
        self.roster.joined(alive(name), now)
        if status in (LEAVING, LEFT):
            self.roster.leave_intent(LeaveIntent(5, name), now)
        if status in (LEFT, FAILED):
            self.roster.gone(name, EVIDENCE, now, has_left=False)
        assert self.status(name) is status
        self.effects.clear()

    def status(self, name: str) -> MemberStatus | None:
        member = self.roster.members.get(name)
        return member.status if member else None

    def member_events(self) -> list[tuple[str, str]]:
        return [(type(e).__name__, e.member.name) for e in self.effects if isinstance(e, MemberEvent)]


# --- notifications from SWIM --------------------------------------------------------------------------------


def test_a_new_member_is_alive_without_any_intent():
    harness = Harness()
    harness.roster.joined(alive("n1"), 3.0)
    assert harness.status("n1") is ALIVE
    assert harness.roster.members["n1"].status_ltime == 0
    assert harness.member_events() == [("MemberJoined", "n1")]


@pytest.mark.parametrize("status", [LEAVING, LEFT, FAILED])
def test_returning_member_is_alive_with_its_new_address(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.joined(alive("n1", 2, port=99), 1.0)
    assert harness.status("n1") is ALIVE
    assert harness.roster.members["n1"].address.port == 99
    assert harness.member_events() == [("MemberJoined", "n1")]


def test_update_replaces_the_members_tags():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.updated(alive("n1", 2, meta=b"new"))
    assert harness.roster.members["n1"].tags == {"role": "new"}
    assert harness.member_events() == [("MemberUpdated", "n1")]


def test_unresponsive_member_is_marked_as_failed():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=False)
    assert harness.status("n1") is FAILED
    assert harness.effects == [MemberFailed(harness.roster.members["n1"], EVIDENCE)]


def test_unresponsive_member_is_marked_as_left_after_a_leave_intent():
    harness = Harness()
    harness.put("n1", LEAVING)
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=False)
    assert harness.status("n1") is LEFT
    assert harness.member_events() == [("MemberLeft", "n1")]


@pytest.mark.parametrize("status", [ALIVE, LEAVING, FAILED])
def test_leave_message_marks_a_member_as_left_with_or_without_an_intent(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=True)
    assert harness.status("n1") is LEFT
    assert harness.member_events() == [("MemberLeft", "n1")]


def test_second_leave_message_emits_no_event():
    harness = Harness()
    harness.put("n1", LEFT)
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=True)
    assert harness.member_events() == []


@pytest.mark.parametrize("status", [LEFT, FAILED])
def test_dead_notification_does_not_change_a_left_or_failed_member(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=False)
    assert harness.status("n1") is status
    assert harness.member_events() == []


@pytest.mark.parametrize(("back_after", "flaps"), [(0.0, 1), (59.9, 1), (60.0, 0), (61.0, 0)])
def test_failed_member_that_returns_within_a_minute_counts_as_a_flap(back_after, flaps):
    harness = Harness()
    harness.put("n1", FAILED, now=100.0)
    harness.roster.joined(alive("n1", 2), 100.0 + back_after)
    assert harness.roster.flaps == flaps


def test_each_failure_counts_as_at_most_one_flap():
    harness = Harness()
    harness.put("n1", FAILED, now=100.0)
    harness.roster.joined(alive("n1", 2), 110.0)
    harness.roster.joined(alive("n1", 3), 111.0)
    assert harness.roster.flaps == 1
    harness.roster.gone("n1", EVIDENCE, 200.0, has_left=False)
    harness.roster.joined(alive("n1", 4), 259.0)
    assert harness.roster.flaps == 2


@pytest.mark.parametrize("status", [ALIVE, LEAVING, LEFT])
def test_only_a_failed_member_can_flap(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.joined(alive("n1", 2), 1.0)
    assert harness.roster.flaps == 0


def test_force_left_member_that_returns_is_not_a_flap():
    harness = Harness()
    harness.put("n1", FAILED)
    harness.roster.leave_intent(LeaveIntent(5, "n1"), 1.0)
    harness.roster.joined(alive("n1", 2), 2.0)
    assert harness.roster.flaps == 0


def test_reports_about_a_pruned_member_are_ignored():
    harness = Harness()
    harness.roster.gone("n1", EVIDENCE, 1.0, has_left=False)
    harness.roster.updated(alive("n1"))
    harness.roster.suspected("n1", EVIDENCE)
    harness.roster.confirmed("n1", EVIDENCE)
    harness.roster.refuted("n1", EVIDENCE)
    assert harness.effects == []


def test_suspicion_and_refutation_emit_events_without_changing_the_status():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.suspected("n1", EVIDENCE)
    harness.roster.confirmed("n1", EVIDENCE)
    harness.roster.refuted("n1", EVIDENCE)
    assert harness.member_events() == [
        ("MemberSuspected", "n1"),
        ("SuspicionConfirmed", "n1"),
        ("SuspicionRefuted", "n1"),
    ]
    assert [effect.evidence for effect in harness.effects] == [EVIDENCE] * 3
    assert harness.status("n1") is ALIVE


# --- intents ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "after", "member_events"),
    [
        (ALIVE, LEAVING, [("MemberLeaving", "n1")]),
        (LEAVING, LEAVING, []),
        (LEFT, LEFT, []),
        (FAILED, LEFT, [("MemberLeft", "n1")]),
    ],
)
def test_leave_intent_transitions_from_every_status(before, after, member_events):
    harness = Harness()
    harness.put("n1", before)
    assert harness.roster.leave_intent(LeaveIntent(9, "n1"), 1.0)
    assert harness.status("n1") is after
    assert harness.roster.members["n1"].status_ltime == 9
    assert harness.member_events() == member_events


@pytest.mark.parametrize(
    ("before", "after", "member_events"),
    [
        (ALIVE, ALIVE, []),
        (LEAVING, ALIVE, [("MemberJoined", "n1")]),
        (LEFT, LEFT, []),
        (FAILED, FAILED, []),
    ],
)
def test_join_intent_transitions_from_every_status(before, after, member_events):
    harness = Harness()
    harness.put("n1", before)
    assert harness.roster.join_intent(JoinIntent(9, "n1"), 1.0)
    assert harness.status("n1") is after
    assert harness.roster.members["n1"].status_ltime == 9
    assert harness.member_events() == member_events


@pytest.mark.parametrize("ltime", [4, 5])
def test_an_intent_that_is_not_newer_than_the_last_is_stale(ltime):
    harness = Harness()
    harness.put("n1", LEAVING)  # at 5
    assert not harness.roster.join_intent(JoinIntent(4, "n1"), 1.0)
    assert not harness.roster.leave_intent(LeaveIntent(ltime, "n1", prune=True), 1.0)
    assert harness.status("n1") is LEAVING
    assert PruneDue("n1") not in harness.deadlines


def test_an_intent_at_time_zero_is_stale_for_a_member_without_any_intent():
    harness = Harness()
    harness.put("n1", ALIVE)
    assert not harness.roster.leave_intent(LeaveIntent(0, "n1"), 1.0)


def test_leave_intent_that_arrives_before_its_member_is_applied_later():
    harness = Harness()
    assert harness.roster.leave_intent(LeaveIntent(7, "n1"), 0.0)
    harness.roster.joined(alive("n1"), 1.0)
    assert harness.status("n1") is LEAVING
    assert harness.roster.members["n1"].status_ltime == 7
    assert harness.member_events() == [("MemberJoined", "n1"), ("MemberLeaving", "n1")]


def test_a_join_intent_beats_the_leave_intent_of_the_same_time():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.leave_intent(LeaveIntent(7, "n1"), 0.0)
    assert harness.status("n1") is LEAVING
    assert harness.roster.join_intent(JoinIntent(7, "n1"), 1.0)
    assert harness.status("n1") is ALIVE
    assert not harness.roster.join_intent(JoinIntent(7, "n1"), 1.0)


def test_newest_status_time_of_an_unknown_member_is_buffered():
    harness = Harness()
    harness.roster.status_time("n1", 7, 0.0)
    harness.roster.status_time("n1", 6, 0.0)
    harness.roster.joined(alive("n1"), 1.0)
    assert harness.roster.members["n1"].status_ltime == 7


def test_a_status_time_does_not_beat_a_leave_of_the_same_time():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.leave_intent(LeaveIntent(7, "n1"), 0.0)
    harness.roster.leave_intent(LeaveIntent(7, "n2"), 0.0)
    for name in ("n1", "n2"):
        harness.roster.status_time(name, 7, 1.0)
    assert harness.status("n1") is LEAVING
    assert harness.roster.recent_intents.take("n2") == LeaveIntent(7, "n2")


def test_join_intent_that_arrives_before_its_member_sets_its_status_time():
    harness = Harness()
    assert harness.roster.join_intent(JoinIntent(7, "n1"), 0.0)
    harness.roster.joined(alive("n1"), 1.0)
    assert harness.status("n1") is ALIVE
    assert harness.roster.members["n1"].status_ltime == 7


def test_intent_about_an_unknown_member_is_rebroadcast_only_if_new():
    harness = Harness()
    assert harness.roster.leave_intent(LeaveIntent(7, "n1"), 0.0)
    assert not harness.roster.leave_intent(LeaveIntent(7, "n1"), 0.0)
    assert not harness.roster.join_intent(JoinIntent(6, "n1"), 0.0)


# --- pruning ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("status", [LEFT, FAILED])
def test_prune_removes_a_left_or_failed_member_immediately(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.leave_intent(LeaveIntent(9, "n1", prune=True), 1.0)
    assert harness.status("n1") is None
    assert harness.member_events()[-1] == ("MemberReaped", "n1")


@pytest.mark.parametrize("status", [ALIVE, LEAVING])
def test_prune_is_postponed_while_the_member_still_responds(status):
    harness = Harness()
    harness.put("n1", status)
    harness.roster.leave_intent(LeaveIntent(9, "n1", prune=True), 1.0)
    assert harness.status("n1") is LEAVING
    assert harness.deadlines.pop_due(1.0 + PRUNE_DELAY) == PruneDue("n1")
    harness.roster.prune_now("n1", 1.0 + PRUNE_DELAY)
    assert harness.status("n1") is LEAVING
    harness.roster.gone("n1", EVIDENCE, 8.0, has_left=False)
    assert harness.deadlines.pop_due(1.0 + 2 * PRUNE_DELAY) == PruneDue("n1")
    harness.roster.prune_now("n1", 1.0 + 2 * PRUNE_DELAY)
    assert harness.status("n1") is None


def test_join_intent_cancels_a_pending_prune():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.leave_intent(LeaveIntent(9, "n1", prune=True), 1.0)
    harness.roster.join_intent(JoinIntent(10, "n1"), 2.0)
    assert PruneDue("n1") not in harness.deadlines


def test_return_after_leaving_cancels_a_pending_prune():
    harness = Harness()
    harness.put("n1", ALIVE)
    harness.roster.leave_intent(LeaveIntent(9, "n1", prune=True), 1.0)
    harness.roster.gone("n1", EVIDENCE, 2.0, has_left=False)
    harness.roster.joined(alive("n1", 2), 3.0)
    assert PruneDue("n1") not in harness.deadlines


def test_second_prune_after_the_member_has_left_removes_it_immediately():
    harness = Harness()
    harness.put("n1", LEAVING)
    harness.roster.leave_intent(LeaveIntent(9, "n1", prune=True), 1.0)
    harness.roster.gone("n1", EVIDENCE, 2.0, has_left=False)
    harness.roster.leave_intent(LeaveIntent(10, "n1", prune=True), 3.0)
    assert harness.status("n1") is None
    assert PruneDue("n1") not in harness.deadlines


# --- reaping ----------------------------------------------------------------------------------------------


def test_reap_timer_is_not_set_when_nothing_can_expire():
    harness = Harness()
    harness.put("n1", ALIVE)
    assert REAP not in harness.deadlines


@pytest.mark.parametrize("status", [LEFT, FAILED])
def test_gone_members_are_checked_every_15_seconds(status):
    harness = Harness()
    harness.put("n1", status, now=100.0)
    assert harness.deadlines.next() == 115.0
    harness.deadlines.pop_due(115.0)
    harness.roster.reap(115.0)
    assert harness.deadlines.next() == 130.0


@pytest.mark.parametrize(("status", "timeout"), [(FAILED, 50.0), (LEFT, 70.0)])
def test_left_or_failed_member_is_reaped_after_its_timeout(status, timeout):
    harness = Harness(SerfConfig(reconnect_timeout=50.0, tombstone_timeout=70.0))
    harness.put("n1", status, now=100.0)
    harness.roster.reap(100.0 + timeout)
    assert harness.status("n1") is status
    harness.deadlines.pop_due(1e9)
    harness.roster.reap(100.1 + timeout)
    assert harness.status("n1") is None
    assert harness.member_events() == [("MemberReaped", "n1")]
    assert REAP not in harness.deadlines


def test_a_member_that_came_back_is_not_reaped():
    harness = Harness(SerfConfig(reconnect_timeout=50.0))
    harness.put("n1", FAILED, now=100.0)
    harness.roster.joined(alive("n1", 2), 120.0)
    harness.roster.reap(1000.0)
    assert harness.status("n1") is ALIVE


def test_old_intents_about_unknown_members_are_forgotten():
    harness = Harness()
    harness.roster.leave_intent(LeaveIntent(7, "n1"), 100.0)
    assert harness.deadlines.next() == 115.0
    harness.roster.reap(401.0)
    harness.roster.joined(alive("n1"), 402.0)
    assert harness.status("n1") is ALIVE


# --- bounds -----------------------------------------------------------------------------------------------


def crowded(members: int) -> Harness:
    harness = Harness(SerfConfig(swim=SwimConfig(max_members=3)))
    for number in range(members):
        harness.roster.joined(alive(f"n{number}"), 0.0)
        if number % 2:
            harness.roster.gone(f"n{number}", EVIDENCE, 0.0, has_left=False)
    return harness


def test_the_roster_holds_twice_as_many_as_swims_table():
    assert len(crowded(6).roster.members) == 6


def test_oldest_failed_member_is_evicted_when_the_roster_is_full():
    harness = crowded(7)
    assert list(harness.roster.members) == ["n0", "n2", "n3", "n4", "n5", "n6"]
    assert harness.member_events()[-2:] == [("MemberReaped", "n1"), ("MemberJoined", "n6")]


def test_intents_about_unknown_members_are_bounded():
    harness = Harness(SerfConfig(max_recent_intents=3))
    for number in range(5):
        harness.roster.join_intent(JoinIntent(1, f"n{number}"), 0.0)
    assert len(harness.roster.recent_intents) == 3


def test_members_are_counted_by_status():
    harness = Harness()
    for number, status in enumerate((ALIVE, LEAVING, LEFT, FAILED, FAILED)):
        harness.put(f"n{number}", status)
    assert [m.name for m in harness.roster.with_status(FAILED)] == ["n3", "n4"]
    assert [m.name for m in harness.roster.gone_members()] == ["n2", "n3", "n4"]
    assert harness.roster.members["n3"].address == address_of("n3")


def test_only_the_latest_pruned_members_are_still_known_to_have_departed():
    harness = Harness(SerfConfig(swim=SwimConfig.lan()))
    for number in range(MAX_REAPED + 1):
        harness.put(f"n{number}", FAILED)
        harness.roster.leave_intent(LeaveIntent(6, f"n{number}", prune=True), 0.0)
    assert not harness.roster.members
    assert harness.roster.departed("n0") is None
    assert harness.roster.departed("n1").status is LEFT


@pytest.mark.parametrize("status", [LEFT, FAILED])
def test_earlier_departure_is_notable_only_with_a_hold_as_a_balancer_or_after_its_return(status):
    harness = Harness()
    roster = harness.roster
    for name, tags in {"n1": {}, "n2": {"hold.a": ""}, "n3": {"lb_drain": "4"}}.items():
        roster.joined(alive(name, meta=encode_tags(tags)), 0.0)
        roster.gone(name, EVIDENCE, 0.0, has_left=status is LEFT)
    latest = [f"n{4 + number}" for number in range(NOTABLE_DEPARTURES)]
    for name in latest:
        harness.put(name, status)
    assert list(roster.notable) == ["n2", "n3", *latest]
    assert harness.status("n1") is status
    roster.joined(alive("n1"), 1.0)
    assert list(roster.notable) == list(roster.members)
    roster.reap(1e6)
    assert list(roster.notable) == ["n1"]


@pytest.mark.parametrize("status", [LEFT, FAILED])
@pytest.mark.parametrize(
    ("intents", "expected"),
    [("join leave", LEAVING), ("leave", ALIVE), ("join", ALIVE), ("join leave join", ALIVE)],
)
def test_member_that_leaves_again_before_its_return_is_accepted_returns_as_leaving(status, intents, expected):
    harness = Harness(SerfConfig(swim=SwimConfig.lan()))
    harness.put("n1", status)
    roster, member = harness.roster, harness.roster.members["n1"]
    for ltime, kind in enumerate(intents.split(), start=10):
        if kind == "join":
            roster.join_intent(JoinIntent(ltime, "n1"), 0.0)
        else:
            roster.leave_intent(LeaveIntent(ltime, "n1"), 0.0)
    roster.joined(member.alive, 1.0)
    assert member.status is expected
