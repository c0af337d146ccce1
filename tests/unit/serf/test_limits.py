"""Pins the limits of Serf's layer to their documented values."""

import pytest

from gossip.serf import (
    answers,
    coordinate,
    events,
    join,
    lamport,
    lost_members,
    pattern,
    query_exchange,
    rejoin,
    seeds,
)
from gossip.serf.config import SerfConfig
from gossip.serf.saved_state import KnownPeer
from gossip.wire.address import Address


@pytest.mark.parametrize(
    ("limit", "number"),
    [
        (SerfConfig().buffered_messages, 32_768),
        (answers.MAX_UNANSWERED, 1_024),
        (events.MAX_HISTORY_BYTES, 1_048_576),
        (pattern.MAX_PROGRAM_BYTES, 1_048_576),
        (rejoin.FOLLOW_UP_DELAY, 1.0),
        (answers.MAX_RELAYS, 16),
        (coordinate.MAX_RTT, 10.0),
        (join.MAX_JOIN_ADDRESSES, 256),
        (join.MAX_CONTACTS, 8),
        (join.MAX_ATTEMPTS, 128),
        (lamport.MAX_JOIN_TIME, 9223372036854775808),
        (lamport.LAST_TIME, 18446744073709551614),
        (lost_members.MAX_LOST, 256),
        (pattern.MAX_PATTERN_CHARS, 4_096),
        (query_exchange.MAX_QUERY_ID, 2147483648),
        (rejoin.INITIAL_BACKOFF, 1.0),
        (rejoin.NEW_NODE_BACKOFF, 0.1),
        (rejoin.JITTER, 0.5),
        (rejoin.SEED_CONTACTS_PER_ROUND, 3),
        (rejoin.MAX_FOLLOW_UPS, 5),
        (seeds.MAX_ONE_OFF_SEEDS, 64),
        (seeds.MAX_EXPECTED_NAMES, 8),
    ],
)
def test_limit_has_its_documented_value(limit: float, number: float) -> None:
    assert limit == number


def test_known_peer_is_immutable() -> None:
    peer = KnownPeer("n1", Address("192.0.2.1", 7946))
    with pytest.raises(AttributeError):
        peer.name = "n2"
