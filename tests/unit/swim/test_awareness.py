"""Tests of the local health score and of the measured timer lag."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.awareness import (
    LAG_HALF_LIFE,
    LAG_MULTIPLIER,
    MAX_LAG_STEP,
    NEGLIGIBLE_LAG,
    REFUTATION_COST_INTERVAL,
    LocalHealth,
)


def test_the_initial_score_is_zero():
    assert LocalHealth(8, 1.0).score == 0


def test_the_score_is_capped_at_one_below_the_maximum():
    health = LocalHealth(8, 1.0)
    health.apply(7)
    assert health.score == 7
    health.apply(1)
    assert health.score == 7


def test_the_score_does_not_fall_below_zero():
    health = LocalHealth(8, 1.0)
    health.apply(1)
    health.apply(-1)
    health.apply(-1)
    assert health.score == 0


def test_each_point_adds_one_interval_to_a_probe():
    health = LocalHealth(8, 1.0)
    assert health.scale(1.5) == 1.5
    health.apply(2)
    assert health.scale(1.5) == 4.5


@pytest.mark.parametrize(("maximum", "is_enabled"), [(1, False), (2, True), (8, True)])
def test_health_is_enabled_if_the_maximum_is_above_one(maximum, is_enabled):
    health = LocalHealth(maximum, 1.0)
    assert health.is_enabled is is_enabled
    health.apply(5)
    assert (health.score > 0) is is_enabled


@given(st.lists(st.integers(-20, 20)))
def test_the_score_never_leaves_its_range(deltas):
    health = LocalHealth(8, 1.0)
    for delta in deltas:
        health.apply(delta)
        assert 0 <= health.score <= 7


def test_a_burst_of_refutations_reaches_the_worst_score():
    health = LocalHealth(8, 1.0)
    for _ in range(7):
        health.record_refutation(100.0)
    assert health.score == 7


@pytest.mark.parametrize("rest", [14.0, 16.0, 1e6])
def test_refutation_credit_refills_up_to_the_burst_size(rest):
    health, counted = LocalHealth(8, 1.0), []
    for now in (100.0, 100.0 + rest):
        for _ in range(9):
            health.score = 0
            health.record_refutation(now)
            counted.append(health.score)
    restored = min(8, int(rest / REFUTATION_COST_INTERVAL))
    assert counted == [1] * 8 + [0] + [1] * restored + [0] * (9 - restored)


def test_a_refutation_beyond_the_burst_counts_again_after_two_probe_intervals():
    health = LocalHealth(8, 5.0)
    for _ in range(9):
        health.record_refutation(100.0)
    health.apply(-7)
    health.record_refutation(109.9)
    assert health.score == 0
    health.record_refutation(110.0)
    assert health.score == 1


def test_refutations_do_not_change_the_score_if_health_is_disabled():
    health = LocalHealth(1, 1.0)
    health.record_refutation(100.0)
    assert health.score == 0


@given(st.lists(st.floats(0, 1), min_size=1, max_size=300))
def test_counted_refutations_are_rate_limited_so_that_health_can_recover(pauses):
    """Successful probes lower the score once per second, which is faster than refutations can raise it."""
    health, now, counted = LocalHealth(8, 1.0), 0.0, 0
    for pause in pauses:
        now += pause
        health.score = 0
        health.record_refutation(now)
        counted += health.score
    assert counted <= 8 + now / REFUTATION_COST_INTERVAL


def test_timers_that_fire_on_time_cause_no_lag():
    health = LocalHealth(8, 1.0)
    health.woke(NEGLIGIBLE_LAG, 1.0)
    assert (health.lag(1.0), health.lag_allowance(1.0)) == (0.0, 0.0)


def test_lag_halves_with_each_half_life_and_then_drops_to_zero():
    health = LocalHealth(8, 1.0)
    health.woke(0.4, 10.0)
    assert health.lag(10.0) == 0.4
    assert health.lag(10.0 + LAG_HALF_LIFE) == pytest.approx(0.2)
    assert health.lag_allowance(10.0) == 0.4 * LAG_MULTIPLIER
    assert health.lag(10.0 + 10 * LAG_HALF_LIFE) == 0.0


def test_the_largest_recent_lag_is_used():
    health = LocalHealth(8, 1.0)
    health.woke(0.4, 10.0)
    health.woke(0.0, 10.0 + LAG_HALF_LIFE)
    assert health.lag(10.0 + LAG_HALF_LIFE) == pytest.approx(0.2)
    health.woke(0.3, 10.0 + LAG_HALF_LIFE)
    assert health.lag(10.0 + LAG_HALF_LIFE) == 0.3


def test_a_pause_of_hours_adds_only_one_step_to_the_lag():
    health = LocalHealth(8, 1.0)
    health.woke(7200.0, 10_000.0)
    assert health.lag(10_000.0) == MAX_LAG_STEP


def test_lag_rises_further_while_every_wake_up_is_late():
    health = LocalHealth(8, 1.0)
    for number in range(1, 11):
        health.woke(1.5, 1.5 * number)
    assert health.lag(15.0) == 1.5
