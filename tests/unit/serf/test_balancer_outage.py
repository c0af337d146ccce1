"""An agent that starts as a load balancer fetches a peer's state after an outage."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.swim.config import SwimConfig
from gossip.swim.effects import OpenPushPull
from gossip.wire.messages import Ack, Ping
from tests.unit.serf.harness import Rig, state
from tests.unit.swim.harness import row


def balancer_after_an_outage(*, catch_up=True):
    rig = Rig(SerfConfig(swim=SwimConfig(catch_up=catch_up)), members=["n1"], tags={"role": "lb"})
    rig.quiet()
    rig.advance(0.55)
    return rig


@pytest.mark.parametrize(("initiated", "push_pulls"), [(True, 1), (False, 3)])
def test_push_pull_is_repeated_until_a_peer_has_responded_to_it(initiated, push_pulls):
    rig = balancer_after_an_outage()
    rig.hear(Ack(rig.sent(Ping)[-1].seq))
    rig.merge(state(), row("n1"), initiated=initiated)
    for _ in range(40):
        rig.advance(0.1)
        rig.hear(Ack(rig.sent(Ping)[-1].seq))
    assert len(rig.emitted(OpenPushPull)) == push_pulls


def test_no_ping_is_sent_if_the_catch_up_is_off():
    assert balancer_after_an_outage(catch_up=False).sent(Ping) == []
