"""Tests for the Serf state in a push/pull: what a node sends, and how it merges what it receives."""

import pytest

from gossip.errors import RemoteProtocolError
from gossip.serf.anti_entropy import leaving_members, read_state
from gossip.serf.config import SerfConfig
from gossip.serf.effects import PushPullReceived
from gossip.serf.lamport import LAST_TIME, MAX_JOIN_TIME, MAX_TIME_AHEAD
from gossip.serf.members import MemberStatus
from gossip.swim.effects import MessageRejected
from gossip.wire.messages import MemberState, PushPull
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import MAX_U64, JoinIntent, LeaveIntent, SerfPushPull, UserEvent
from tests.unit.serf.harness import ME, Rig, past, query, rig_of, state
from tests.unit.swim.harness import alive, row

ALIVE, LEAVING, LEFT, FAILED = (
    MemberStatus.ALIVE,
    MemberStatus.LEAVING,
    MemberStatus.LEFT,
    MemberStatus.FAILED,
)


def local_serf_state(rig: Rig) -> SerfPushPull:
    decoded = read_state(rig.node.local_state(join=False).user_state)
    assert decoded is not None
    return decoded


# --- the state that this node sends -------------------------------------------------------------------------


def test_a_new_node_knows_only_itself():
    assert local_serf_state(rig_of()) == state(1, {ME: 0}, (), 1, (), 1)


def test_state_includes_the_status_time_of_every_member():
    rig = rig_of("n1", "n2", "n3")
    rig.leave("n1", 5)
    rig.fail("n2")
    decoded = local_serf_state(rig)
    assert decoded.status_ltimes == {ME: 0, "n1": 5, "n2": 0, "n3": 0}
    assert decoded.left_members == ("n1",)
    assert decoded.ltime == 6


def test_the_state_has_all_three_clocks_and_the_recent_events():
    rig = rig_of()
    rig.say(UserEvent(9, "deploy", b"deploy"), query(30))
    decoded = local_serf_state(rig)
    assert (decoded.event_ltime, decoded.query_ltime) == (10, 31)
    assert decoded.events == (past(9, "deploy"),)


def test_leaving_member_is_listed_as_left_with_its_leave_time_minus_one():
    rig = rig_of("n1", "n2")
    rig.say(LeaveIntent(5, "n1"))
    rig.node.begin_leave(rig.now)
    decoded = local_serf_state(rig)
    assert decoded.status_ltimes == {ME: 5, "n1": 4, "n2": 0}
    assert decoded.left_members == (ME, "n1")


def test_a_leave_at_time_zero_is_listed_at_time_zero():
    rig = rig_of()
    rig.say(LeaveIntent(0, "n1"))
    rig.meet("n1")
    assert rig.status("n1") is LEAVING
    assert local_serf_state(rig).status_ltimes == {ME: 0, "n1": 0}


def test_leaving_member_with_a_later_second_hand_time_is_not_listed_as_left():
    rig = rig_of("n1")
    rig.say(LeaveIntent(5, "n1"))
    rig.merge(state(20, {"n1": 9}))
    decoded = local_serf_state(rig)
    assert decoded.status_ltimes == {ME: 0, "n1": 9}
    assert decoded.left_members == ()


# --- merging a peer's state ---------------------------------------------------------------------------------


def test_status_times_are_witnessed_even_if_they_are_stale():
    rig = rig_of("n1")
    rig.merge(state(1, {"n1": 30}))
    assert local_serf_state(rig).ltime == 31


def test_peer_clocks_are_witnessed_minus_one():
    rig = rig_of()
    rig.merge(state(20, event_ltime=30, query_ltime=40))
    decoded = local_serf_state(rig)
    assert (decoded.ltime, decoded.event_ltime, decoded.query_ltime) == (20, 30, 40)


def test_clocks_at_zero_are_not_witnessed():
    rig = rig_of()
    rig.merge(state())
    assert local_serf_state(rig).ltime == 1


def test_failed_member_that_a_peer_lists_as_left_becomes_left():
    rig = rig_of("n1")
    rig.fail("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"]))
    assert rig.status("n1") is LEFT
    assert rig.member("n1").status_ltime == 7


def test_failed_member_becomes_left_even_if_the_peer_lacks_its_leave_time():
    rig = rig_of("n1", "n2")
    rig.say(JoinIntent(7, "n2"))
    rig.fail("n1")
    rig.fail("n2")
    rig.merge(state(20, {"n2": 7}, ["n1", "n2"]))
    assert (rig.status("n1"), rig.status("n2")) == (LEFT, LEFT)


def test_leave_without_a_status_time_does_not_override_a_join():
    rig = rig_of("n1")
    rig.say(JoinIntent(1, "n1"))
    rig.fail("n1")
    rig.merge(state(20, {}, ["n1"]))
    assert rig.status("n1") is FAILED


def test_leave_from_before_a_rejoin_does_not_mark_a_failed_member_as_left():
    rig = rig_of("n1")
    rig.say(JoinIntent(9, "n1"))
    rig.fail("n1")
    rig.merge(state(20, {"n1": 8}, ["n1"]))
    assert rig.status("n1") is FAILED


@pytest.mark.parametrize("knows_leave", [True, False])
def test_member_that_drops_out_while_draining_is_leaving_again_when_it_returns(knows_leave):
    # Serf would use the status time plus one, which is later than the real leave intent.
    rig = rig_of("n1")
    if knows_leave:
        rig.say(LeaveIntent(7, "n1"))
    rig.fail("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"]))
    rig.hear(alive("n1", 2))
    rig.merge(state(20, {"n1": 6}, ["n1"]), row("n1", incarnation=2))
    assert rig.status("n1") is LEAVING
    assert rig.member("n1").status_ltime == 7


def test_alive_member_stays_alive_when_a_peer_lists_it_as_left():
    rig = rig_of("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"]))
    assert rig.status("n1") is ALIVE
    assert rig.member("n1").status_ltime == 0


def test_a_member_that_left_before_we_joined_may_return_at_any_lamport_time():
    rig = rig_of()
    rig.merge(state(20, {"n1": 7}, ["n1"]))
    rig.meet("n1")
    assert rig.status("n1") is ALIVE


def test_status_times_of_other_members_are_adopted():
    rig = rig_of("n1")
    rig.merge(state(20, {"n1": 7}))
    assert rig.member("n1").status_ltime == 7
    assert rig.status("n1") is ALIVE


def test_new_member_learns_of_a_drain_in_progress():
    informed_node, new_member = rig_of("n1"), rig_of()
    informed_node.say(LeaveIntent(5, "n1"))
    remote = informed_node.node.local_state(join=True)
    new_member.node.merge_remote_state(remote, initiated=True, now=new_member.now)
    assert new_member.status("n1") is LEAVING
    assert new_member.member("n1").status_ltime == 5
    (merged,) = new_member.emitted(PushPullReceived)
    assert merged.left == ()


def test_leaving_node_lists_itself_as_leaving():
    leaving_node, new_member = rig_of("n1"), Rig()
    leaving_node.node.begin_leave(leaving_node.now)
    assert leaving_members(
        local_serf_state(leaving_node), leaving_node.node.local_state(join=False).nodes
    ) == {ME}
    assert new_member.status(ME) is ALIVE


def test_alive_member_is_not_marked_leaving_when_a_peer_has_it_as_dead():
    rig = rig_of("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"]), row("n1", state=MemberState.DEAD))
    assert rig.status("n1") is ALIVE


def test_a_leave_repeated_at_a_later_time_does_not_end_the_leave():
    rig = rig_of("n1")
    rig.say(LeaveIntent(7, "n1"))
    rig.merge(state(20, {"n1": 8}, ["n1"]), row("n1"))
    assert rig.status("n1") is LEAVING
    assert rig.member("n1").status_ltime == 9


def test_later_status_time_keeps_a_member_leaving_and_resends_the_intent():
    rig = rig_of("n1")
    rig.say(LeaveIntent(7, "n1"))
    rig.drain_queues()
    rig.forget()
    rig.merge(state(20, {"n1": 9}))
    rig.advance(0.0)
    assert rig.status("n1") is LEAVING
    assert rig.sent(LeaveIntent) == [LeaveIntent(10, "n1")]  # Serf ignores a leave at its join's time
    rig.say(JoinIntent(11, "n1"))
    assert rig.status("n1") is ALIVE


def test_leave_recheck_works_at_the_maximum_lamport_time():
    rig = rig_of("n1")
    rig.say(LeaveIntent(7, "n1"))
    rig.drain_queues()
    rig.node._roster.clock.time = LAST_TIME - 1
    rig.merge(state(20, {"n1": LAST_TIME - 1}))
    rig.advance(0.0)
    assert rig.sent(LeaveIntent) == [LeaveIntent(LAST_TIME, "n1")]


@pytest.mark.parametrize(
    ("intent", "status"), [(LeaveIntent(7, "n1"), LEAVING), (JoinIntent(7, "n1"), ALIVE)]
)
def test_intent_matching_a_second_hand_status_time_is_accepted_once(intent, status):
    rig = rig_of("n1")
    rig.merge(state(20, {"n1": 7}))
    rig.say(intent)
    assert rig.status("n1") is status
    assert rig.queued() == [intent]
    rig.drain_queues()
    rig.say(intent)
    assert rig.queued() == []


def test_an_intent_from_before_a_status_time_is_stale():
    rig = rig_of("n1")
    rig.merge(state(20, {"n1": 7}))
    rig.say(LeaveIntent(6, "n1"))
    assert rig.status("n1") is ALIVE


def test_join_intent_at_the_status_time_does_not_revive_a_left_member():
    rig = rig_of("n1")
    rig.fail("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"]))
    rig.say(JoinIntent(7, "n1"))
    assert rig.status("n1") is LEFT


def test_push_pull_state_is_not_rebroadcast():
    rig = rig_of("n1", "n2")
    rig.merge(state(20, {"n1": 7, "n2": 5, "n9": 4}, ["n1"], 30, [past(20, "deploy")], 40))
    assert rig.queued() == []


def test_push_pull_that_lists_this_node_as_left_is_refuted():
    rig = rig_of("n1")
    rig.merge(state(20, {ME: 7}, [ME]))
    assert rig.status(ME) is ALIVE
    assert rig.queued() == [JoinIntent(20, ME)]


def test_events_are_delivered_once():
    rig = rig_of()
    for _ in range(2):
        rig.merge(state(1, event_ltime=30, events=[past(20, "a", "b"), past(21, "c")]))
    assert rig.events() == ["a", "b", "c"]


def test_events_that_overflow_the_buffer_are_reported_and_the_rest_delivered():
    rig = rig_of(config=SerfConfig(buffered_messages=2))
    rig.merge(state(1, event_ltime=30, events=[past(20, "a", "b", "c"), past(21, "d")]))
    assert rig.events() == ["a", "b", "d"]
    assert len(rig.emitted(MessageRejected)) == 1


def test_statuses_are_merged_before_events():
    rig = rig_of("n1")
    rig.fail("n1")
    rig.merge(state(20, {"n1": 7}, ["n1"], 30, [past(20, "deploy")]))
    kinds = [type(effect).__name__ for effect in rig.effects()]
    assert kinds.index("MemberLeft") < kinds.index("UserEventReceived") < kinds.index("PushPullReceived")


@pytest.mark.parametrize(
    ("join", "initiated", "replay", "delivered"),
    [
        (True, True, False, []),
        (True, True, True, ["old"]),
        (True, False, False, ["old"]),
        (False, True, False, ["old"]),
    ],
)
def test_old_events_are_ignored_only_when_this_node_joins_without_replay(join, initiated, replay, delivered):
    rig = rig_of()
    rig.merge(
        state(1, event_ltime=30, events=[past(20, "old")]), join=join, initiated=initiated, replay=replay
    )
    assert rig.events() == delivered


def test_only_events_sent_after_the_join_are_delivered():
    rig = rig_of()
    rig.merge(state(1, event_ltime=30), join=True, initiated=True)
    rig.say(UserEvent(29, "old"), UserEvent(30, "new"))
    assert rig.events() == ["new"]


def test_second_join_does_not_lower_the_minimum_event_time():
    rig = rig_of()
    rig.merge(state(1, event_ltime=30), join=True, initiated=True)
    rig.merge(state(1, event_ltime=10), join=True, initiated=True)
    rig.say(UserEvent(29, "old"))
    assert rig.events() == []


def test_member_list_is_merged_before_status_times():
    rig = rig_of()
    rig.merge(state(20, {"n1": 7}), row("n1"))
    assert rig.member("n1").status_ltime == 7


def test_push_pull_without_serf_state_merges_the_member_list():
    rig = rig_of()
    rig.merge(None, row("n1"))
    assert rig.status("n1") is ALIVE


# --- invalid state ------------------------------------------------------------------------------------------


def test_empty_serf_state_is_valid():
    assert read_state(b"") is None


@pytest.mark.parametrize("user_state", [b"\x02", b"\x02\x81", b"\xff", b"\x02\x91\x01"])
def test_malformed_serf_state_rejects_the_whole_push_pull(user_state):
    rig = rig_of()
    with pytest.raises(RemoteProtocolError):
        rig.node.merge_remote_state(PushPull(True, (row("n1"),), user_state), initiated=True, now=rig.now)
    assert rig.node.member("n1") is None


def test_wrong_message_type_as_serf_state_is_rejected():
    with pytest.raises(RemoteProtocolError, match=r"^push/pull carries a JoinIntent as Serf's state$"):
        read_state(encode_serf(JoinIntent(1, "n1")))


@pytest.mark.parametrize("joining", [False, True])
@pytest.mark.parametrize("last", [LAST_TIME, MAX_U64])
def test_clocks_near_the_64_bit_limit_are_rejected_and_counted(last, joining):
    rig = rig_of()
    rig.merge(state(last, event_ltime=last, query_ltime=last), join=joining, initiated=joining)
    assert (
        local_serf_state(rig).ltime,
        local_serf_state(rig).event_ltime,
        local_serf_state(rig).query_ltime,
    ) == (1, 1, 1)
    assert [effect.source for effect in rig.emitted(MessageRejected)] == ["push/pull"] * 3
    assert "event clock: lamport time" in rig.emitted(MessageRejected)[1].reason
    rig.say(UserEvent(1, "deploy"))
    assert rig.events() == ["deploy"]


def test_new_member_adopts_clocks_up_to_max_join_time():
    rig = rig_of()
    rig.merge(
        state(MAX_JOIN_TIME, {"n1": MAX_JOIN_TIME - 1}, event_ltime=MAX_JOIN_TIME, query_ltime=MAX_JOIN_TIME),
        row("n1"),
        join=True,
        initiated=True,
    )
    assert rig.node.rejected == 0
    assert (
        local_serf_state(rig).ltime,
        local_serf_state(rig).event_ltime,
        local_serf_state(rig).query_ltime,
    ) == (MAX_JOIN_TIME,) * 3
    assert rig.member("n1").status_ltime == MAX_JOIN_TIME - 1


@pytest.mark.parametrize(("join", "initiated"), [(False, False), (False, True), (True, False)])
def test_push_pull_other_than_our_join_advances_clocks_by_a_limited_step(join, initiated):
    rig = rig_of()
    rig.merge(state(2 + MAX_TIME_AHEAD), join=join, initiated=initiated)
    assert local_serf_state(rig).ltime == 1
    rig.merge(state(1 + MAX_TIME_AHEAD), join=join, initiated=initiated)
    assert local_serf_state(rig).ltime == 1 + MAX_TIME_AHEAD


@pytest.mark.parametrize("lead", [0, 1, MAX_TIME_AHEAD])
def test_peers_accept_the_next_message_after_a_forged_push_pull(lead):
    latest = MAX_TIME_AHEAD  # the limit for a clock that is at 1
    victim, peer = rig_of("n1"), rig_of("n1")
    times = {"n1": latest + lead}
    victim.merge(state(1 + latest, times, (), 1 + latest, [past(latest + lead, "forged")]))
    victim.node.user_event("deploy", b"", coalesce=False, now=victim.now)
    victim.node.announce_join(victim.now)
    sent = [message for message in victim.queued() if isinstance(message, UserEvent | JoinIntent)]
    assert {message.ltime for message in sent} == {1 + latest}
    peer.say(*sent)
    assert peer.events() == ["deploy"]
    assert peer.node.rejected == 0


def test_entries_too_far_ahead_are_skipped_individually_and_counted():
    rig = rig_of("n1", "n2", "n3", "n4")
    rig.fail("n3")
    rig.fail("n4")
    latest = MAX_TIME_AHEAD
    times = {"n1": latest + 1, "n2": 7, "n3": MAX_U64, "n4": latest}
    rig.merge(state(20, times, ["n3", "n4"], 30, [past(latest + 1, "never"), past(20, "deploy")]))
    assert [rig.member(name).status_ltime for name in times] == [0, 7, 0, 0]
    assert [rig.status(name) for name in times] == [ALIVE, ALIVE, FAILED, FAILED]
    assert rig.events() == ["deploy"]
    assert local_serf_state(rig).ltime == 20
    assert [effect.reason for effect in rig.emitted(MessageRejected)] == [
        f"lamport times of 3 members: expected at most {latest}",
        f"lamport times of 1 events: expected at most {latest}",
    ]


def test_times_at_the_limit_are_accepted():
    rig = rig_of("n1", "n2")
    rig.fail("n2")
    latest = MAX_TIME_AHEAD
    times = {"n1": latest, "n2": latest - 1}
    rig.merge(state(1, times, ["n2"], 1, [past(latest, "deploy")]))
    assert rig.events() == ["deploy"]
    assert rig.member("n1").status_ltime == latest
    assert rig.member("n2").status_ltime == latest - 1
