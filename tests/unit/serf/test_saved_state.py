"""Tests for the state that a node persists across restarts."""

from random import Random

from gossip.serf.config import SerfConfig
from gossip.serf.lamport import LAST_TIME, LamportClock
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.queries import QueryRequest
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.wire.serf_messages import UserEvent
from tests.unit.serf.harness import ME, PORT, Rig, address_of, host, query


class RestartedRig(Rig):
    """A rig whose node has restarted from a saved state."""

    def __init__(self, saved):
        super().__init__()
        me = LocalMember(ME, host(ME), PORT)
        self.node = SerfNode(SerfConfig(), me, rng=Random(2), now=self.now, saved=saved)


def test_new_node_has_an_empty_saved_state():
    assert Rig().node.saved_state() == SavedState()


def test_members_that_have_left_are_not_saved_and_failed_ones_are():
    rig = Rig(members=["n1", "n2", "n3"])
    rig.fail("n1")
    rig.leave("n2")
    saved = rig.node.saved_state()
    assert saved.peers == (KnownPeer("n3", address_of("n3")),)
    assert saved.failed == (KnownPeer("n1", address_of("n1")),)


def test_saved_peer_not_seen_since_the_restart_is_saved_again():
    first = SavedState(
        peers=(KnownPeer("n1", address_of("n1")),), failed=(KnownPeer("n2", address_of("n2")),)
    )
    assert RestartedRig(first).node.saved_state() == SavedState(failed=first.peers + first.failed)


def test_clocks_resume_after_a_restart():
    rig = Rig(members=["n1"])
    rig.say(UserEvent(40, "deploy", b""), query(60))
    rig.leave("n1", ltime=20)
    saved = rig.node.saved_state()
    assert (saved.member_time, saved.event_time, saved.query_time) == (20, 40, 60)
    assert RestartedRig(saved).node.saved_state() == saved


def test_event_from_before_a_restart_is_not_redelivered():
    saved = SavedState(event_time=40)
    rig = RestartedRig(saved)
    rig.say(UserEvent(40, "old", b""), UserEvent(41, "new", b""))
    assert rig.events() == ["new"]


def test_query_from_before_a_restart_is_not_redelivered():
    rig = RestartedRig(SavedState(query_time=60))
    rig.say(query(60), query(61, number=2))
    assert [type(e).__name__ for e in rig.effects()].count("QueryReceived") == 1


def test_local_query_after_a_restart_is_delivered():
    rig = RestartedRig(SavedState(query_time=60))
    rig.node.query(QueryRequest(name="uptime"), rig.now)
    assert [type(e).__name__ for e in rig.effects()].count("QueryReceived") == 1


def test_saturated_clock_stays_saturated_after_a_restart():
    assert LamportClock(LAST_TIME + 1).time == LamportClock(LAST_TIME).time == LAST_TIME
