"""Tests of the table of pings that this node relays for other members."""

import pytest

from gossip.swim.relay import Relay, Relays
from gossip.wire.address import Address

RELAY = Relay(Address("10.0.0.1", 7946), 5, True)


def test_a_relay_can_be_popped_only_once():
    relays = Relays(2)
    relays.add(9, RELAY)
    assert relays.pop(9) == RELAY
    assert relays.pop(9) is None


def test_relays_are_full_exactly_at_the_limit():
    relays = Relays(2)
    relays.add(1, RELAY)
    assert not relays.is_full
    relays.add(2, RELAY)
    assert relays.is_full
    assert len(relays) == 2


def test_a_relay_is_an_immutable_value_not_tracked_by_the_garbage_collector():
    assert Relay(Address("10.0.0.1", 7946), 5, True) == RELAY
    with pytest.raises(AttributeError, match="immutable"):
        RELAY.seq = 6
    assert not RELAY.__struct_config__.gc
