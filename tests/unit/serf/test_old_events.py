"""A node without saved state skips the user events from before its start, whoever opens the push/pull."""

from random import Random

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.saved_state import FIRST_START, SavedState
from gossip.swim.member import Member
from tests.unit.serf.harness import ME, PORT, Rig, alive, host, past, state

HISTORY = [past(1, "old"), past(2, "new"), past(3, "newer")]
PEER, PREVIOUS_RUN, THIS_RUN = (Member(alive(*each), 0.0).row() for each in [("n1", 1), (ME, 9), (ME, 10)])


def started(saved=FIRST_START):
    rig = Rig()
    me = LocalMember(ME, host(ME), PORT, incarnation=THIS_RUN.incarnation)
    rig.node = SerfNode(SerfConfig(skip_old_events=True), me, rng=Random(1), now=rig.now, saved=saved)
    return rig


def history(count, **more):
    return state(event_ltime=count + 1, events=HISTORY[:count], **more)


@pytest.mark.parametrize("how", [{}, {"join": True}, {"initiated": True, "join": True, "replay": True}])
def test_only_the_first_push_pull_with_another_member_is_skipped(how):
    rig = started()
    rig.merge(history(0), THIS_RUN)  # a seed name can resolve to the node itself
    rig.merge(history(1), PEER, **how)
    rig.merge(history(2), PEER, THIS_RUN, **how)
    assert rig.events() == ["new"]


def test_first_push_pull_may_arrive_in_chunks():
    rig = started()
    rig.merge(None, PEER)
    rig.merge(history(1))
    assert rig.events() == []


@pytest.mark.parametrize(("rows", "left"), [([PREVIOUS_RUN], []), ([], [ME])])
def test_peer_that_lists_the_previous_run_is_skipped_until_an_event_is_delivered(rows, left):
    rig = started()
    rig.merge(history(0), PEER)
    rig.merge(history(1, left=left), *rows)
    rig.merge(history(2))
    rig.merge(history(3, left=left), *rows)
    assert rig.events() == ["new", "newer"]


def test_node_with_a_snapshot_gets_the_events_that_it_missed():
    rig = started(SavedState(event_time=1))
    rig.merge(history(2), PEER)
    assert rig.events() == ["new"]


@pytest.mark.parametrize("replay", [True, False])
def test_join_with_replay_gets_the_history(replay):
    rig = started()
    rig.node.join(["n1"], replay=replay)
    rig.merge(history(1), PEER)
    assert rig.events() == ["old"] * replay
