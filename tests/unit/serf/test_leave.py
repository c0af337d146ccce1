"""Tests for the stages of a graceful leave."""

import pytest

from gossip.errors import LocalProtocolError
from gossip.serf.config import SerfConfig
from gossip.serf.effects import LeaveAnnounced, LeaveFinished
from gossip.serf.leave import INTENT_HEAD_START, LEAVE, LeaveStage
from gossip.serf.members import MemberStatus
from gossip.swim.config import SwimConfig
from gossip.swim.effects import BroadcastFinished
from gossip.wire.messages import Ack, Dead, Ping
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.serf.harness import ME, Rig, rig_of

ALIVE, LEAVING, LEFT = MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT


def stage(rig: Rig) -> LeaveStage:
    return rig.node._leave.stage


def begin(rig: Rig) -> None:
    rig.node.begin_leave(rig.now)


def finish(rig: Rig) -> None:
    rig.node.finish_leave(rig.now)


def test_begin_leave_queues_the_intent_and_marks_the_node_as_leaving():
    rig = rig_of("n1")
    begin(rig)
    assert rig.queued() == [LeaveIntent(1, ME)]
    assert rig.node.status is LEAVING
    assert rig.status(ME) is LEAVING
    assert rig.told() == [("MemberLeaving", ME)]
    assert rig.emitted(LeaveAnnounced) == []


def test_leave_intent_advances_the_clock():
    rig = rig_of("n1")
    begin(rig)
    assert rig.node.stats()["member_time"] == "2"


def test_leave_is_announced_once_the_intent_reaches_its_retransmit_limit():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(4.0)
    assert len(rig.sent(LeaveIntent)) == 4
    assert rig.emitted(LeaveAnnounced) == [LeaveAnnounced()]
    assert stage(rig) is LeaveStage.ANNOUNCED


def test_intent_broadcast_timeout_does_not_abort_the_leave():
    rig = rig_of("n1", config=SerfConfig(broadcast_timeout=0.05))
    begin(rig)
    rig.advance(0.05)
    assert rig.emitted(LeaveAnnounced) == [LeaveAnnounced()]
    rig.advance(5.0)
    assert len(rig.emitted(LeaveAnnounced)) == 1
    assert rig.node.status is LEAVING


def test_node_stays_a_full_member_until_finish_leave():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(3600.0)
    assert rig.node.status is LEAVING
    assert rig.emitted(LeaveFinished) == []
    rig.forget()
    rig.hear(Ping(5, ME))
    assert rig.sent(Ack) == [Ack(5)]


def test_leave_message_is_a_dead_message_from_the_node_itself():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(2.0)
    finish(rig)
    assert rig.status(ME) is LEFT
    rig.advance(2.0)
    assert rig.sent(Dead) == [Dead(1, ME, ME)] * 4


def test_after_the_leave_broadcast_the_node_lingers_for_a_second():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(2.0)
    finish(rig)
    while stage(rig) is LeaveStage.DEPARTING:
        rig.advance(0.01)
    assert rig.node.status is LEAVING
    rig.advance(0.98)
    assert rig.emitted(LeaveFinished) == []
    rig.advance(0.03)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]
    assert rig.node.status is LEFT


def test_leave_message_timeout_does_not_abort_the_leave():
    rig = rig_of("n1", config=SerfConfig(broadcast_timeout=0.05))
    begin(rig)
    rig.advance(1.0)
    finish(rig)
    rig.advance(1.06)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]


def test_node_still_acks_pings_after_leaving():
    rig = rig_of("n1")
    finish(rig)
    rig.advance(10.0)
    rig.forget()
    rig.hear(Ping(5, ME))
    assert rig.sent(Ack) == [Ack(5)]


def test_node_without_peers_leaves_immediately():
    rig = rig_of()
    begin(rig)
    assert rig.emitted(LeaveAnnounced) == [LeaveAnnounced()]
    finish(rig)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]
    assert rig.node.status is LEFT
    assert LEAVE not in rig.node.swim.deadlines
    rig.advance(60.0)
    assert rig.emitted(BroadcastFinished) == []


def test_node_with_only_failed_peers_leaves_immediately():
    rig = rig_of("n1")
    rig.fail("n1")
    finish(rig)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]


def test_node_that_loses_its_last_peer_while_announcing_leaves_immediately():
    rig = rig_of("n1")
    begin(rig)
    rig.fail("n1")
    finish(rig)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]
    assert LEAVE not in rig.node.swim.deadlines
    rig.advance(60.0)
    assert len(rig.emitted(LeaveFinished)) == 1


def test_finish_leave_without_begin_leave_also_sends_the_intent():
    rig = rig_of("n1")
    finish(rig)
    assert rig.queued() == [LeaveIntent(1, ME)]
    assert stage(rig) is LeaveStage.DEPARTING
    rig.advance(5.0)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]
    assert rig.sent(LeaveIntent)


def test_finish_leave_while_announcing_skips_the_announced_stage():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(0.3)
    finish(rig)
    rig.advance(10.0)
    assert rig.emitted(LeaveAnnounced) == []
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]


def test_a_second_begin_is_a_no_op():
    rig = rig_of("n1")
    begin(rig)
    begin(rig)
    assert rig.queued() == [LeaveIntent(1, ME)]
    rig.advance(5.0)
    begin(rig)
    assert len(rig.emitted(LeaveAnnounced)) == 1
    assert rig.queued() == []


def test_a_second_finish_is_a_no_op():
    rig = rig_of("n1")
    finish(rig)
    finish(rig)
    rig.advance(5.0)
    finish(rig)
    assert len(rig.emitted(LeaveFinished)) == 1


def test_leave_broadcasts_do_not_emit_broadcast_finished():
    rig = rig_of("n1")
    begin(rig)
    rig.advance(5.0)
    finish(rig)
    rig.advance(5.0)
    assert rig.emitted(BroadcastFinished) == []


def test_join_that_completes_while_leaving_does_not_cancel_the_leave():
    rig = rig_of("n1")
    begin(rig)
    rig.node.announce_join(rig.now)
    assert rig.status(ME) is LEAVING
    assert rig.queued() == [LeaveIntent(1, ME)]


def test_own_leave_intent_is_not_refuted_when_gossiped_back():
    rig = rig_of("n1")
    begin(rig)
    rig.say(LeaveIntent(1, ME))
    assert rig.queued() == [LeaveIntent(1, ME)]
    assert rig.status(ME) is LEAVING


def test_newer_leave_intent_about_a_leaving_node_is_rebroadcast():
    rig = rig_of("n1")
    begin(rig)
    rig.drain_queues()
    rig.say(LeaveIntent(9, ME))
    assert rig.queued() == [LeaveIntent(9, ME)]


@pytest.mark.parametrize("step", [begin, finish])
def test_broadcast_that_finishes_after_its_stage_is_ignored(step):
    rig = rig_of("n1", config=SerfConfig(broadcast_timeout=0.05))
    begin(rig)
    rig.advance(0.06)  # timed out, although the intent is still being sent
    step(rig)
    before = stage(rig)
    rig.drain_queues()
    rig.say(JoinIntent(3, "n1"))  # any input makes the node process finished broadcasts
    assert len(rig.emitted(LeaveAnnounced)) == 1
    assert stage(rig) is (LeaveStage.LINGERING if before is LeaveStage.DEPARTING else before)


def test_tags_cannot_change_after_the_leave_broadcast():
    rig = rig_of("n1")
    rig.node.set_tags({"draining": "yes"}, rig.now)
    begin(rig)
    rig.node.set_tags({"draining": "no"}, rig.now)
    finish(rig)
    with pytest.raises(LocalProtocolError, match="the node is leaving"):
        rig.node.set_tags({}, rig.now)
    assert rig.node.tags == {"draining": "no"}


def test_node_pruned_while_leaving_still_finishes_the_leave():
    rig = rig_of("n1")
    begin(rig)
    rig.say(LeaveIntent(9, ME, prune=True))
    rig.advance(7.0)
    assert rig.status(ME) is LEAVING
    rig.node.set_tags({"a": "b"}, rig.now)
    finish(rig)
    rig.advance(10.0)
    assert rig.emitted(LeaveFinished) == [LeaveFinished()]
    assert ALIVE not in {member.status for member in rig.node.members() if member.name == ME}


@pytest.mark.parametrize("peers", [3, 64, 65])
def test_leave_goes_on_sooner_if_every_member_gets_the_intent_directly(peers):
    config = SerfConfig(swim=SwimConfig(fast_gossip_rate=2, direct_rate=640))
    rig = rig_of(*(f"n{number}" for number in range(1, peers + 1)), config=config)
    begin(rig)
    is_direct = peers <= SwimConfig().max_recipients
    assert len(rig.sent(LeaveIntent)) >= peers or not is_direct
    rig.advance(INTENT_HEAD_START * config.swim.gossip_interval + 0.001)
    assert bool(rig.emitted(LeaveAnnounced)) is is_direct
