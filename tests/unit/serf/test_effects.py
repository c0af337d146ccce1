"""Tests for the effect types of Serf's layer."""

from typing import get_args

import pytest

from gossip.serf.effects import Effect, MemberEvent, MemberJoined, PushPullReceived
from gossip.serf.members import MemberStatus, SerfMember
from tests.unit.swim.harness import alive

MEMBER = SerfMember(alive("n1"), MemberStatus.ALIVE, 0, 0.0)


def test_member_event_refers_to_the_live_member_object():
    event = MemberJoined(MEMBER)
    MEMBER.become(MemberStatus.FAILED, 1.0)
    assert event.member.status is MemberStatus.FAILED


@pytest.mark.parametrize("kind", get_args(MemberEvent))
def test_first_field_of_every_member_event_is_the_member(kind):
    assert kind.__struct_fields__[0] == "member"


@pytest.mark.parametrize("kind", get_args(Effect))
def test_effects_are_immutable(kind):
    assert kind.__struct_config__.frozen


def test_push_pull_effect_has_the_member_list_and_the_left_members():
    effect = PushPullReceived((), ("n1",), initiated=True)
    assert (effect.nodes, effect.left, effect.initiated) == ((), ("n1",), True)
