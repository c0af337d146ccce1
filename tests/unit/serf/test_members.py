"""Tests for `SerfMember` and `MemberStatus`."""

import pytest

from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from tests.unit.swim.harness import address_of, alive


def member() -> SerfMember:
    return SerfMember(alive("n1", meta=encode_tags({"role": "web"})), MemberStatus.ALIVE, 3, 10.0)


def test_name_address_and_tags_come_from_the_alive_message():
    row = member()
    assert (row.name, row.address, row.tags) == ("n1", address_of("n1"), {"role": "web"})
    assert repr(row) == "<n1 10.0.0.1:7946 alive>"


@pytest.mark.parametrize(
    ("meta", "is_balancer", "has_hold"),
    [
        (b"lb", True, False),  # an old peer's role
        (encode_tags({"role": "lb"}), True, False),
        (encode_tags({"lb_drain": "4", "hold.a": ""}), True, True),
        (encode_tags({"role": "bulb", "threshold.a": "lb_drain"}), False, False),
    ],
)
def test_only_the_exact_tags_mark_a_balancer_or_a_hold(meta, is_balancer, has_hold):
    row = SerfMember(alive("n1", meta=meta), MemberStatus.ALIVE, 3, 10.0)
    assert (row.is_balancer, row.has_hold) == (is_balancer, has_hold)


def test_changed_at_is_updated_only_when_the_status_changes():
    row = member()
    row.become(MemberStatus.ALIVE, 11.0)
    assert row.changed_at == 10.0
    row.become(MemberStatus.FAILED, 12.0)
    assert (row.status, row.changed_at) == (MemberStatus.FAILED, 12.0)


def test_status_values_match_the_wire_protocol():
    assert [status.value for status in MemberStatus] == [0, 1, 2, 3, 4]
    assert [status.name.lower() for status in MemberStatus] == ["none", "alive", "leaving", "left", "failed"]
