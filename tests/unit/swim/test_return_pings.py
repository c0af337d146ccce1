"""A failed member is told that it must refute, and its ack starts a push/pull."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenPushPull
from gossip.swim.return_pings import MAX_PUSH_PULLS
from gossip.wire.messages import Ack, Ping, Suspect
from tests.unit.serf.harness import ME, address_of, rig_of

CONFIG = SerfConfig(swim=SwimConfig(return_pings=16))


def send_round(rig, *names):
    """Ping the members `names`, and return the acks that they would send."""
    rig.forget()
    rig.node.swim.ping_failed({name: address_of(name) for name in names})
    return [Ack(ping.seq) for ping in rig.sent(Ping)]


@pytest.mark.parametrize("peers", [(), ("n2",)])
def test_ack_starts_one_push_pull_which_is_a_join_for_a_node_without_peers(peers):
    rig = rig_of("n1", *peers, config=CONFIG)
    rig.fail("n1", 2)
    (ack,) = send_round(rig, "n1")
    assert rig.sent(Suspect) == [Suspect(2, "n1", ME)]
    rig.hear(ack, ack)
    assert rig.emitted(OpenPushPull) == [OpenPushPull(address_of("n1"), "n1", join=not peers)]


def test_every_round_has_a_limited_number_of_push_pulls():
    rig = rig_of(config=CONFIG)
    for _ in range(2):
        rig.hear(*send_round(rig, "n1", "n2", "n3", "n4"))
        assert len(rig.emitted(OpenPushPull)) == MAX_PUSH_PULLS


def test_ack_of_an_earlier_round_is_ignored():
    rig = rig_of(config=CONFIG)
    late = send_round(rig, "n1")
    send_round(rig, "n1")
    rig.hear(*late)
    assert not rig.emitted(OpenPushPull)
