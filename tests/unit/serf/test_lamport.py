"""Tests for Lamport clocks, including the limits on how far one message can advance them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import RemoteProtocolError
from gossip.serf.lamport import LAST_TIME, MAX_JOIN_TIME, MAX_TIME_AHEAD, LamportClock
from gossip.wire.serf_messages import MAX_U64


def test_a_clock_starts_at_one_so_that_zero_can_mean_never():
    assert LamportClock().time == 1


def test_increment_returns_the_current_time_and_advances_the_clock():
    clock = LamportClock()
    assert clock.increment() == 1
    assert clock.time == 2


@pytest.mark.parametrize(("seen", "after"), [(0, 5), (4, 5), (5, 6), (9, 10)])
def test_witness_advances_past_the_time_and_never_goes_back(seen, after):
    clock = LamportClock()
    clock.witness(4)
    clock.witness(seen)
    assert clock.time == after


def clock_at(time: int) -> LamportClock:
    clock = LamportClock()
    clock.time = time
    return clock


def test_witness_accepts_a_time_at_the_limit_and_rejects_the_next():
    clock = clock_at(5)
    with pytest.raises(
        RemoteProtocolError, match=r"^lamport time 4294967302 is too far ahead of 5: .* 4294967301$"
    ):
        clock.witness(5 + MAX_TIME_AHEAD + 1)
    assert clock.time == 5
    clock.witness(5 + MAX_TIME_AHEAD)
    assert clock.time == 6 + MAX_TIME_AHEAD


def test_join_accepts_max_join_time_and_rejects_the_next():
    clock = LamportClock()
    with pytest.raises(RemoteProtocolError):
        clock.join(MAX_JOIN_TIME + 1)
    assert clock.time == 1
    clock.join(MAX_JOIN_TIME)
    assert clock.time == MAX_JOIN_TIME + 1


def test_join_never_moves_the_clock_back():
    clock = clock_at(9)
    clock.join(3)
    assert clock.time == 9


def test_join_beyond_max_join_time_uses_the_normal_limit():
    clock = clock_at(MAX_JOIN_TIME + 9)
    clock.join(MAX_JOIN_TIME + 9 + MAX_TIME_AHEAD)
    with pytest.raises(RemoteProtocolError):
        clock.join(clock.latest + 1)


def test_clock_saturates_at_the_last_time():
    clock = clock_at(LAST_TIME - 9)
    clock.witness(LAST_TIME)
    assert clock.time == LAST_TIME
    assert [clock.increment(), clock.increment()] == [LAST_TIME, LAST_TIME]


def test_time_above_the_last_time_is_rejected_and_changes_nothing():
    clock = clock_at(LAST_TIME - 9)
    with pytest.raises(RemoteProtocolError):
        clock.witness(MAX_U64)
    assert clock.time == LAST_TIME - 9


@given(
    st.lists(
        st.none()
        | st.tuples(st.just("witness"), st.integers(0, MAX_U64))
        | st.tuples(st.just("ahead"), st.integers(0, 2 * MAX_TIME_AHEAD))
    )
)
def test_no_message_moves_the_clock_back_or_beyond_the_limit(steps):
    clock = LamportClock()
    for step in steps:
        before = clock.time
        if step is None:
            assert clock.increment() == before
        else:
            kind, time = step
            try:
                clock.witness(time if kind == "witness" else clock.time + time)
            except RemoteProtocolError:
                assert clock.time == before
        assert before <= clock.time <= min(before + MAX_TIME_AHEAD + 1, LAST_TIME)
