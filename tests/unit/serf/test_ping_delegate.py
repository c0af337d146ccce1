"""Tests for how a node sends, stores and discards network coordinates."""

import pytest

from gossip.serf.config import SerfConfig
from gossip.serf.coordinate import MAX_RTT, ORIGIN
from gossip.swim.effects import MessageRejected
from gossip.wire.coordinate_codec import Coordinate, decode_coordinate, encode_coordinate
from gossip.wire.messages import Ack, Ping
from gossip.wire.serf_messages import LeaveIntent
from tests.unit.serf.harness import ME, PORT, Rig, address_of, host

PEER_COORDINATE = Coordinate((0.003, *(0.0,) * 7), 0.5, 0.0, 1e-4)


def probing(*, config: SerfConfig | None = None) -> tuple[Rig, Ping]:
    """Return a rig that has just pinged `n1`."""
    rig = Rig(config, members=["n1"])
    rig.forget()
    while not rig.sent(Ping):
        rig.advance(0.05)
    return rig, rig.sent(Ping)[0]


def send_ack(rig: Rig, ping: Ping, payload: bytes | None, after: float = 0.02) -> None:
    rig.advance(after)
    rig.hear(Ack(ping.seq, payload), source=address_of("n1"))


def payload_for(rig: Rig, name: str) -> bytes | None:
    """Return the payload of the ack that this node sends when `name` pings it."""
    rig.forget()
    rig.hear(Ping(7, ME, host(name), PORT, name), source=address_of(name))
    (ack,) = rig.sent(Ack)
    return ack.payload


def test_new_node_sends_the_origin_as_its_coordinate():
    rig = Rig(members=["n1"])
    assert rig.node.coordinate(ME) == ORIGIN
    assert decode_coordinate(payload_for(rig, "n1")) == ORIGIN


def test_coordinate_is_not_sent_to_unknown_peers():
    assert payload_for(Rig(members=["n1"]), "n2") is None


def test_ack_with_a_coordinate_updates_both_members_coordinates():
    rig, ping = probing()
    assert rig.node.coordinate("n1") is None
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE))
    assert rig.node.coordinate("n1") == PEER_COORDINATE
    mine = rig.node.coordinate(ME)
    assert mine != ORIGIN
    assert decode_coordinate(payload_for(rig, "n1")) == mine


def test_an_ack_without_a_coordinate_changes_nothing():
    rig, ping = probing()
    send_ack(rig, ping, None)
    assert rig.node.coordinate("n1") is None
    assert rig.node.coordinate(ME) == ORIGIN
    assert rig.node.rejected == 0


@pytest.mark.parametrize("payload", [b"\x02x", b"\x01\xc1", encode_coordinate(PEER_COORDINATE)[:-8]])
def test_ack_with_a_malformed_coordinate_is_reported_but_still_counts(payload):
    rig, ping = probing()
    send_ack(rig, ping, payload)
    assert rig.node.rejected == 1
    assert [effect.source for effect in rig.emitted(MessageRejected)] == [str(address_of("n1"))]
    assert rig.node.coordinate("n1") is None
    assert rig.node.coordinate(ME) == ORIGIN
    rig.advance(0.9)
    assert not rig.node.suspects()
    assert rig.node.swim.detector.failed_probes == 0


def test_a_round_trip_of_more_than_ten_seconds_is_ignored():
    slow = SerfConfig(swim=SerfConfig().swim.__class__(probe_timeout=20.0, probe_interval=40.0))
    rig, ping = probing(config=slow)
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE), after=MAX_RTT + 0.1)
    assert rig.node.coordinate("n1") is None
    rig, ping = probing(config=slow)
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE), after=MAX_RTT - 0.1)
    assert rig.node.coordinate("n1") == PEER_COORDINATE


def test_coordinate_is_discarded_when_its_member_is_removed():
    rig, ping = probing()
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE))
    rig.leave("n1")
    assert rig.node.coordinate("n1") == PEER_COORDINATE
    rig.say(LeaveIntent(9, "n1", prune=True))
    assert rig.node.member("n1") is None
    assert rig.node.coordinate("n1") is None


def test_ack_from_a_pruned_member_changes_nothing():
    rig, ping = probing()
    rig.node._roster.prune_now("n1", rig.now)
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE))
    assert rig.node.coordinate("n1") is None
    assert rig.node.coordinate(ME) == ORIGIN


def test_stats_include_coordinate_resets():
    assert Rig().node.stats()["coordinate_resets"] == "0"


def test_disabled_coordinates_are_not_sent_stored_or_counted():
    rig, ping = probing(config=SerfConfig(disable_coordinates=True))
    send_ack(rig, ping, encode_coordinate(PEER_COORDINATE))
    assert rig.node.coordinate("n1") is None
    assert rig.node.coordinate(ME) is None
    assert payload_for(rig, "n1") is None
    assert "coordinate_resets" not in rig.node.stats()


def test_an_unchanged_coordinate_is_sent_again_with_the_same_bytes():
    rig = Rig(members=["n1"])
    assert payload_for(rig, "n1") == payload_for(rig, "n1")
