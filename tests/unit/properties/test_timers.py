"""Checks that no timer raises, whatever messages arrive between setting the timer and its expiry."""

from collections.abc import Sequence
from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.errors import RemoteProtocolError
from gossip.serf.config import SerfConfig
from gossip.swim.config import SwimConfig
from gossip.swim.effects import SendPacket
from gossip.wire.address import Address, unpack_address
from gossip.wire.codec import decode, encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Ack, Alive, Dead, Ping, Suspect, UserMessage
from gossip.wire.serf_codec import encode_serf
from gossip.wire.serf_messages import JoinIntent, LeaveIntent
from tests.unit.properties.member_list import check_indexes
from tests.unit.properties.strategies import STATES
from tests.unit.serf.harness import ME, PORT, Rig, host

SMALL = SerfConfig(
    swim=replace(SwimConfig.lan(), max_members=5, gossip_to_the_dead=5.0, push_pull_interval=5.0),
    tombstone_timeout=20.0,
    reconnect_timeout=20.0,
)
"""A configuration in which members are evicted and reaped while their timers are still pending."""

NAMES = st.sampled_from([ME, "n1", "n1", "n2", "n3", "n4", "n5", "n6"])
ADDRESSES = st.sampled_from([host(f"n{number}") for number in range(1, 5)])
INCARNATIONS = st.sampled_from([1, 2, 3, 60_000, 65_000, 4_000_000_000])
TIMES = st.integers(0, 30)
CLAIMS = st.one_of(
    st.builds(Alive, INCARNATIONS, NAMES, ADDRESSES, st.just(PORT), st.just(b""), st.just(PROTOCOL_VERSIONS)),
    st.builds(Alive, INCARNATIONS, NAMES, ADDRESSES, st.just(PORT), st.just(b""), st.just(PROTOCOL_VERSIONS)),
    st.builds(Suspect, INCARNATIONS, NAMES, NAMES),
    st.builds(Dead, INCARNATIONS, NAMES, NAMES),
    (st.builds(LeaveIntent, TIMES, NAMES, st.booleans()) | st.builds(JoinIntent, TIMES, NAMES))
    .map(encode_serf)
    .map(UserMessage),
)
PAUSES = st.sampled_from([0.0, 0.3, 0.6, 1.0, 2.0, 5.0, 16.0, 58.4])


def advance_with_acks(rig: Rig, seconds: float, answering: Sequence[Address]) -> None:
    """Advance the clock, and ack every ping that is sent to an address in `answering`."""
    end = rig.now + seconds
    while True:
        for effect in rig.node.effects():
            if isinstance(effect, SendPacket) and effect.to in answering:
                pings = [message for message in map(decode, effect.parts) if isinstance(message, Ping)]
                rig.hear(*(Ack(ping.seq) for ping in pings), source=effect.to)
        if rig.node.next_deadline() > end:
            break
        rig.now = max(rig.now, rig.node.next_deadline())
        rig.node.handle_timeout(rig.now)
    rig.now = end


@given(
    st.lists(
        st.tuples(st.lists(CLAIMS, max_size=3), st.none() | STATES, st.sets(ADDRESSES), PAUSES), max_size=10
    ),
    st.booleans(),
)
def test_no_timer_raises_when_members_move_fail_and_are_reaped(steps, leaves):
    rig = Rig(SMALL)
    for claims, state, answering, pause in steps:
        clocks = rig.node.clocks
        rig.node.receive_packet([encode(claim) for claim in claims], Address("10.0.0.9", PORT), rig.now)
        if state is not None:
            with suppress(RemoteProtocolError):
                rig.node.merge_remote_state(state, initiated=True, now=rig.now)
        advance_with_acks(rig, pause, [unpack_address(addr, PORT) for addr in answering])
        check_indexes(rig.node)
        assert not rig.node.swim.table.me.is_gone
        assert all(old <= new < 2**64 for old, new in zip(clocks, rig.node.clocks, strict=True))
    if leaves:
        rig.node.finish_leave(rig.now)
    advance_with_acks(rig, 100.0, [])


def test_member_that_moved_during_a_probe_is_not_suspected():
    """The name's new holder has a much lower incarnation, so it could not refute a suspicion."""
    rig = Rig()
    rig.hear(Alive(4_000_000_000, "n1", host("n1"), PORT, b"", PROTOCOL_VERSIONS))
    advance_with_acks(rig, 58.4, [unpack_address(host("n1"), PORT)])
    rig.hear(Alive(1, "n1", host("n2"), PORT, b"", PROTOCOL_VERSIONS))
    advance_with_acks(rig, 12.0, [unpack_address(host("n2"), PORT)])
    assert rig.member("n1").alive.addr == host("n2")
    assert not rig.node.is_suspect("n1")
