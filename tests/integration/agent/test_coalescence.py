"""Event coalescing as in Serf: when a flush is due, and what it contains."""

import math

import pytest
import trio

from gossip.agent.coalesce import (
    MAX_HELD_EVENTS,
    PERIOD,
    QUIET,
    CoalescedEvents,
    HeldChanges,
    HeldUserEvents,
    MemberChanges,
)
from gossip.ipc.bodies import Member
from gossip.serf.effects import MemberJoined, QueueDeep, UserEventReceived
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from gossip.wire.messages import Alive
from gossip.wire.serf_messages import UserEvent


def member(name, status="alive"):
    return Member(name, b"\x7f\0\0\1", 7946, {}, status, 1, 5, 2, 2, 5, 4)


def known(name, status):
    return SerfMember(Alive(1, name, b"\x7f\0\0\1", 7946, encode_tags({}), b""), status, 0, 0.0)


def event(name, ltime, payload=b""):
    return UserEvent(ltime, name, payload, True)


def test_empty_buffer_has_no_deadline():
    assert HeldChanges().next_deadline() == math.inf


def test_single_change_is_flushed_after_the_quiet_time():
    held = HeldChanges()
    held.add("member-join", member("a"), 10.0)
    assert held.next_deadline() == 10.0 + QUIET


def test_continuous_changes_are_flushed_when_the_period_ends():
    held = HeldChanges()
    for now in (0.0, 0.9, 1.8, 2.7):
        held.add("member-join", member(f"m{now}"), now)
    assert held.next_deadline() == PERIOD


def test_a_flush_groups_members_by_the_kind_of_their_last_change():
    held = HeldChanges()
    for kind, name in (
        ("member-join", "a"),
        ("member-join", "b"),
        ("member-failed", "c"),
        ("member-join", "c"),
    ):
        held.add(kind, member(name), 0.0)
    held.add("member-failed", member("a"), 0.0)
    changes = held.flush()
    assert changes == [
        MemberChanges("member-failed", (member("a"),)),
        MemberChanges("member-join", (member("b"), member("c"))),
    ]
    assert held.next_deadline() == math.inf


def test_member_back_in_its_previous_state_is_not_reported():
    held = HeldChanges()
    held.add("member-join", member("a"), 0.0)
    held.flush()
    held.add("member-failed", member("a"), 5.0)
    held.add("member-join", member("a"), 5.5)
    assert held.flush() == []


def test_every_update_is_reported():
    held = HeldChanges()
    for now in (0.0, 5.0):
        held.add("member-update", member("a"), now)
        assert held.flush() == [MemberChanges("member-update", (member("a"),))]


def test_reaped_member_is_forgotten():
    held = HeldChanges()
    for kind in ("member-join", "member-reap", "member-reap"):
        held.add(kind, member("a"), 0.0)
        assert held.flush() == [MemberChanges(kind, (member("a"),))]


def test_each_failure_of_a_member_that_is_reaped_and_returns_is_reported_once():
    held, failed = HeldChanges(), member("a", "failed")
    for kind in ("member-failed", "member-reap", "member-failed"):
        held.add(kind, failed, 0.0)
        assert held.flush() == [MemberChanges(kind, (failed,))]


def test_only_the_latest_user_events_of_a_name_are_kept():
    held = HeldUserEvents()
    events = [event("deploy", 3), event("deploy", 5, b"x"), event("deploy", 4), event("deploy", 5, b"y")]
    for one in (*events, event("other", 1)):
        held.add(one, 0.0)
    assert held.flush() == [events[1], events[3], event("other", 1)]


def test_one_event_above_the_limit_makes_the_flush_due_at_once():
    held = HeldUserEvents()
    for number in range(MAX_HELD_EVENTS):
        held.add(event(str(number), 1), 7.0)
    assert held.next_deadline() == 7.0 + QUIET
    held.add(event("one more", 1), 7.0)
    assert held.next_deadline() == 7.0


def test_known_members_are_not_reported():
    held = HeldChanges([known("a", MemberStatus.ALIVE), known("b", MemberStatus.FAILED)])
    held.add("member-join", member("a"), 0.0)  # it flapped meanwhile
    held.add("member-join", member("b"), 0.0)
    assert held.flush() == [MemberChanges("member-join", (member("b"),))]


async def test_member_changes_do_not_wait_for_user_events(autojump_clock):
    """As in Serf, where each kind has timers of its own."""
    told = []

    def note(event):
        told.append((trio.current_time(), event))

    async def note_changes(changes):
        note(changes)

    events = CoalescedEvents(note, note_changes)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(events.run)
        start = trio.current_time()
        events.observe([MemberJoined(known("a", MemberStatus.ALIVE))], start)
        for number in range(10):
            events.observe([UserEventReceived(event("deploy", number))], trio.current_time())
            await trio.sleep(0.4)
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert [(round(at - start, 3), type(each)) for at, each in told] == [
        (QUIET, MemberChanges),
        (PERIOD, UserEvent),
        (3.6 + QUIET, UserEvent),
    ]


async def test_uncoalesced_event_is_delivered_immediately(autojump_clock):
    told = []
    events = CoalescedEvents(told.append, pytest.fail)
    events.observe([QueueDeep("event", 128, 0), UserEventReceived(UserEvent(1, "deploy", b"", False))], 0.0)
    assert told == [UserEvent(1, "deploy", b"", False)]
