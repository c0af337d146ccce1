"""A ping from an unknown peer leads to one push/pull with it, within a rate limit."""

import pytest

from gossip.swim.effects import OpenPushPull
from gossip.swim.unknown_peers import CONTACT_DELAY, COOLDOWN
from gossip.wire.messages import Ping
from tests.unit.swim.harness import ME, Rig, address_of


def idle_rig(*members: str) -> Rig:
    rig = Rig(members=members)
    rig.stop_probing()
    rig.stop_anti_entropy()
    return rig


def contacts_after_pings(rig: Rig, *senders: str) -> list[OpenPushPull]:
    rig.clear_records()
    for sender in senders:
        rig.receive(Ping(1, ME), source=address_of(sender))
    rig.advance(CONTACT_DELAY)
    return rig.emitted(OpenPushPull)


@pytest.mark.parametrize("members", [(), ("n1",)])
def test_only_the_first_unknown_peer_of_each_period_is_contacted(members):
    rig, peer = idle_rig(*members), address_of("n2")
    for _ in range(2):
        expected = OpenPushPull(peer, str(peer), join=not members)
        assert contacts_after_pings(rig, ME, *members, "n2", "n3") == [expected]
        assert contacts_after_pings(rig, "n3") == []
        rig.advance(COOLDOWN)
        assert rig.emitted(OpenPushPull) == []


def test_a_peer_that_gossip_introduces_in_time_is_not_contacted():
    rig = idle_rig()
    rig.receive(Ping(1, ME), source=address_of("n2"))
    rig.advance(CONTACT_DELAY / 2)
    assert rig.emitted(OpenPushPull) == []
    rig.add_members("n2")
    assert contacts_after_pings(rig) == []


def test_a_ping_for_another_name_does_not_use_up_the_period():
    rig = idle_rig()
    rig.receive(Ping(1, "other"), source=address_of("n2"))
    assert len(contacts_after_pings(rig, "n3")) == 1
