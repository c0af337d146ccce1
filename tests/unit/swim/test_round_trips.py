"""Tests of the ping timeout that is estimated from measured round-trip times."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.round_trips import MIN_RTT_TIMEOUT, RoundTrips

TIMES = st.lists(st.floats(1e-6, 2.0), min_size=1, max_size=50)


def after(*seconds: float) -> RoundTrips:
    trips = RoundTrips()
    for each in seconds:
        trips.add(each)
    return trips


def test_the_maximum_timeout_applies_before_the_first_measurement():
    assert after().timeout(0.5) == 0.5


def test_fast_round_trips_give_the_minimum_timeout():
    assert after(0.001, 0.002, 0.001).timeout(0.5) == MIN_RTT_TIMEOUT


def test_steady_slow_round_trips_give_a_timeout_just_above_them():
    assert 0.25 < after(*[0.25] * 50).timeout(3.0) < 0.26


def test_one_slow_ack_increases_the_timeout():
    quick = [0.001] * 20
    assert after(*quick, 0.4).timeout(0.5) > after(*quick).timeout(0.5)


@given(TIMES, st.floats(0.2, 5.0))
def test_the_timeout_stays_between_the_minimum_and_the_configured_maximum(times, longest):
    assert MIN_RTT_TIMEOUT <= after(*times).timeout(longest) <= longest


def test_the_timeout_follows_a_lasting_change_of_the_round_trip_time():
    trips = RoundTrips()
    for seconds in (1.0, 3.0, 2.0):
        for _ in range(200):
            trips.add(seconds)
        assert trips.timeout(100.0) == pytest.approx(seconds)
