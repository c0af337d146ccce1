"""Tests of a member's entry, and of the precedence rules for messages about a member."""

import pytest

from gossip.swim.member import Member, supersedes
from gossip.wire.address import Address
from gossip.wire.messages import MemberState, NodeState
from tests.unit.swim.harness import alive

ALIVE, SUSPECT, DEAD, LEFT = MemberState


@pytest.mark.parametrize("incoming", MemberState)
@pytest.mark.parametrize("known", MemberState)
def test_at_an_equal_incarnation_the_more_severe_state_wins(incoming, known):
    assert supersedes(incoming, 5, known, 5) is (incoming > known)


@pytest.mark.parametrize("incoming", MemberState)
@pytest.mark.parametrize("known", MemberState)
def test_at_a_higher_incarnation_alive_also_wins(incoming, known):
    assert supersedes(incoming, 6, known, 5) is (incoming > known or incoming is ALIVE)


@pytest.mark.parametrize("incoming", MemberState)
@pytest.mark.parametrize("known", MemberState)
def test_a_lower_incarnation_never_wins(incoming, known):
    assert not supersedes(incoming, 4, known, 5)


def test_alive_with_the_same_incarnation_does_not_clear_suspicion():
    assert not supersedes(ALIVE, 5, SUSPECT, 5)


def test_a_new_member_is_alive_since_now():
    member = Member(alive("n1", 3), 10.0)
    assert (member.state, member.incarnation, member.since) == (ALIVE, 3, 10.0)


def test_since_changes_only_when_the_state_changes():
    member = Member(alive("n1"), 10.0)
    member.enter(SUSPECT, 2, 11.0)
    member.enter(SUSPECT, 3, 12.0)
    assert (member.incarnation, member.since) == (3, 11.0)


@pytest.mark.parametrize(("state", "gone"), [(ALIVE, False), (SUSPECT, False), (DEAD, True), (LEFT, True)])
def test_is_gone_is_true_only_for_dead_and_left_members(state, gone):
    member = Member(alive("n1"), 10.0)
    member.enter(state, 1, 11.0)
    assert member.is_gone is gone


def test_a_push_pull_entry_has_the_advertised_fields_and_the_current_state():
    member = Member(alive("n1", 3, addr=b"\x0a\0\0\x09", port=1, meta=b"m"), 10.0)
    member.enter(SUSPECT, 5, 11.0)
    assert member.row() == NodeState("n1", b"\x0a\0\0\x09", 1, b"m", 5, SUSPECT, bytes((1, 5, 2, 2, 5, 5)))


def test_address_comes_from_the_alive_message():
    assert Member(alive("n1", addr=b"\x0a\0\0\x09", port=1), 0.0).address == Address("10.0.0.9", 1)


def test_protocol_max_comes_from_the_advertised_versions():
    assert Member(alive("n1", versions=bytes((1, 4, 2, 2, 5, 5))), 0.0).protocol_max == 4
