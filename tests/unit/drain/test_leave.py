"""A leaving agent queries the load balancers until all of them have confirmed the drain."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.leave import RESTART_TIME, LeaveProgress
from gossip.drain.protocol import COVERED, CUT, DRAINED, LAST, NOT_MINE, RELEASE_TIME, SCRIPT_TIME, TAG, TRIES
from gossip.serf.effects import LeaveAnnounced, MemberFailed, MemberJoined, MemberLeft
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.wire.messages import Alive

TIMEOUT = 60.0


def member(name, tags, status=MemberStatus.ALIVE):
    return SerfMember(Alive(1, name, b"\x7f\0\0\1", 7946, encode_tags(tags), b""), status, 0, 0.0)


ME, FAST, SLOW = member("web", {}), member("fast", {TAG: "1"}), member("slow", {TAG: "4"})
RESTARTING = member("slow", {TAG: "4"}, MemberStatus.LEFT)


def leave(*others):
    return LeaveProgress([ME, *others], TIMEOUT, 0.0)


def test_query_is_repeated_while_requests_are_in_flight():
    progress = leave(SLOW)
    progress.note_response("slow", CUT + b" 1", 0.0)
    assert tuple(tick / 10 for tick in range(50) if progress.due_query(tick / 10)) == TRIES
    assert progress.busy == progress.pending == {"slow"}


def test_longer_timeout_applies_only_while_no_load_balancer_needs_the_member():
    progress = LeaveProgress([ME, FAST, SLOW], 7.5, 0.0, longer_timeout=25.0)
    for balancer, response, deadline in (
        ("fast", CUT + b" 1" + COVERED, 7.5),
        ("slow", CUT + b" 1" + COVERED, 25.0),
        ("slow", CUT + b" 1", 7.5),
        ("slow", DRAINED, 25.0),
    ):
        progress.note_response(balancer, response, 5.0)
        assert progress.deadline == deadline


def test_agent_that_was_suspended_does_not_make_up_for_missed_queries():
    progress = leave(SLOW)
    assert progress.due_query(30.0)
    assert not progress.due_query(30.0)


@pytest.mark.parametrize(("response", "delay"), [(DRAINED, 0.9 * RELEASE_TIME), (NOT_MINE, 5), (LAST, 5)])
def test_leave_ends_with_the_last_response(response, delay):
    progress = leave(FAST, SLOW)
    progress.note_response("fast", response, 10.0)
    progress.note_response("slow", DRAINED, 10.0 + delay)
    progress.observe([LeaveAnnounced(), MemberFailed(SLOW)], 20.0)
    assert not progress.pending
    assert not progress.due_query(20.0)


def test_expired_confirmation_is_requested_again_at_once():
    progress = leave(FAST, SLOW)
    progress.note_response("fast", DRAINED, 0.0)
    progress.due_query(2.0)
    progress.note_response("fast", DRAINED, 2.0)  # a load balancer does not extend its release
    progress.note_response("slow", DRAINED, 2.1)
    assert progress.pending == {"fast"}
    assert progress.due_query(2.1)
    progress.note_response("fast", DRAINED, 2.2)
    assert not progress.pending


@pytest.mark.parametrize("event", [MemberLeft, MemberFailed])
def test_load_balancer_that_is_gone_need_not_confirm_again(event):
    progress = leave(FAST, SLOW)
    progress.note_response("fast", DRAINED, 0.0)
    progress.observe([event(FAST)], 1.0)
    progress.note_response("slow", DRAINED, 3.0)
    assert not progress.pending


@given(st.lists(st.tuples(st.sampled_from(["fast", "slow"]), st.floats(0, 3))))
def test_drain_ends_only_with_a_recent_confirmation_from_each_load_balancer(responses):
    progress, now, confirmed_at = leave(FAST, SLOW), 0.0, {}
    for name, delay in responses:
        confirmed_at[name] = now = now + delay
        progress.note_response(name, DRAINED, now)
        if not progress.pending:
            assert now < min(confirmed_at["fast"], confirmed_at["slow"]) + RELEASE_TIME
            return


@pytest.mark.parametrize("effects", [[], [MemberJoined(SLOW)]], ids=["stays away", "returns"])
def test_restarting_load_balancer_is_awaited_for_longer_only_if_it_returns(effects):
    progress = leave(RESTARTING)
    assert progress.due_query(0.0)
    progress.observe(effects, 1.0)
    assert bool(progress.due_query(RESTART_TIME)) is bool(effects)


def test_time_is_reserved_for_serf_event_handlers():
    assert leave(member("old", {"role": "lb"})).deadline == TIMEOUT - SCRIPT_TIME
