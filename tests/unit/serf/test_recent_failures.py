"""Recently failed members are pinged, at a rate that does not grow with the cluster."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.recent_failures import MAX_CANDIDATES, PING_PERIOD, RETURN_PINGS, SENDERS
from gossip.swim.config import SwimConfig
from gossip.wire.messages import Ping
from tests.unit.serf.harness import Rig, alive, host

LIMIT = 4


def rig_with_failures(count, role="lb"):
    config = SerfConfig(swim=SwimConfig(return_pings=LIMIT))
    rig = Rig(config, members=[f"n{number}" for number in range(1, 31)], tags={"role": role})
    rig.quiet()
    for number in range(1, count + 1):
        rig.fail(f"n{number}")
    return rig


def pinged(rig, seconds):
    rig.forget()
    rig.advance(seconds)
    return [ping.node for ping in rig.sent(Ping)]


def test_load_balancer_pings_every_second_for_a_limited_time_after_each_failure():
    rig = rig_with_failures(0)
    for name in ("n1", "n2"):
        rig.fail(name)
        assert pinged(rig, PING_PERIOD + 5) == [name] * int(PING_PERIOD)
        assert RETURN_PINGS not in rig.node.swim.deadlines


def test_further_failures_do_not_move_the_next_round():
    rig = rig_with_failures(1)
    due = rig.node.swim.deadlines.when(RETURN_PINGS)
    rig.fail("n2")
    assert rig.node.swim.deadlines.when(RETURN_PINGS) == due


def test_other_members_take_turns():
    assert len(pinged(rig_with_failures(1, "web"), 300)) == pytest.approx(300 * SENDERS / 30, rel=0.4)


def test_many_failed_members_share_the_limit():
    names = pinged(rig_with_failures(10), 20)
    assert len(names) == 20 * LIMIT
    assert len(set(names)) == 10


def test_members_that_have_left_returned_or_lost_their_address_are_not_pinged():
    rig = rig_with_failures(4)
    rig.leave("n1")
    rig.hear(alive("n2", 2), alive("n77", addr=host("n3")))
    assert pinged(rig, 1) == ["n4"]


def test_leaving_node_sends_no_pings():
    rig = rig_with_failures(1)
    rig.node.begin_leave(rig.now)
    assert pinged(rig, 3) == []


def test_round_considers_a_limited_number_of_failed_members():
    names = [f"n{number}" for number in range(100, 100 + 2 * MAX_CANDIDATES)]
    config = SerfConfig(swim=SwimConfig(return_pings=len(names), recall_departures=True))
    rig = Rig(config, members=names, tags={"role": "lb"})
    rig.quiet()
    for name in names:
        rig.fail(name)
    assert len(pinged(rig, 1)) == MAX_CANDIDATES
    assert set(pinged(rig, 20)) == set(names)
