"""Tests that effects are cheap, immutable values."""

import pytest

from gossip.swim.effects import (
    BroadcastFinished,
    MessageRejected,
    NameConflict,
    OpenPushPull,
    OpenStreamPing,
    SendPacket,
)
from gossip.wire.address import Address

HERE, THERE = Address("10.0.0.1", 1), Address("10.0.0.2", 2)
EFFECTS = [
    lambda: SendPacket(HERE, (b"a", b"b")),
    lambda: OpenPushPull(HERE, "n1", join=True),
    lambda: OpenStreamPing(HERE, "n1", 7, b"ping", 3.5),
    lambda: BroadcastFinished(7),
    lambda: MessageRejected("10.0.0.1:1", "nonsense"),
    lambda: NameConflict("n1", HERE, THERE),
]


@pytest.mark.parametrize("make", EFFECTS)
def test_effects_compare_and_hash_by_value(make):
    assert make() == make()
    assert hash(make()) == hash(make())


@pytest.mark.parametrize("make", EFFECTS)
def test_effects_are_immutable(make):
    effect = make()
    with pytest.raises(AttributeError, match="immutable"):
        setattr(effect, effect.__struct_fields__[0], None)


@pytest.mark.parametrize("make", EFFECTS)
def test_effects_are_not_tracked_by_the_garbage_collector(make):
    # Mass joins create tens of thousands of effects per second, and no effect can be part of a cycle.
    assert not make().__struct_config__.gc


def test_a_packet_has_no_checksum_by_default():
    assert not SendPacket(HERE, ()).crc
