"""Tests of the timer heap: firing order, rescheduling, cancellation and memory use."""

from math import inf

from hypothesis import given
from hypothesis import strategies as st

from gossip.swim.state import SuspicionEnds
from gossip.swim.timers import MAX_STALE_ENTRIES, Deadlines

A, B, C = SuspicionEnds("a"), SuspicionEnds("b"), SuspicionEnds("c")


def test_next_deadline_is_infinite_without_timers():
    assert Deadlines().next() == inf
    assert Deadlines().pop_due(1e9) is None


def test_the_earliest_timer_fires_first():
    deadlines = Deadlines()
    deadlines.set(A, 3.0)
    deadlines.set(B, 1.0)
    assert deadlines.next() == 1.0
    assert [deadlines.pop_due(5.0) for _ in range(3)] == [B, A, None]


def test_a_timer_fires_exactly_at_its_deadline():
    deadlines = Deadlines()
    deadlines.set(A, 2.0)
    assert deadlines.pop_due(1.999) is None
    assert deadlines.pop_due(2.0) == A


def test_when_returns_the_deadline_of_a_timer():
    deadlines = Deadlines()
    deadlines.set(A, 3.0)
    deadlines.set(A, 2.0)
    assert (deadlines.when(A), deadlines.when(B)) == (2.0, inf)
    deadlines.cancel(A)
    assert deadlines.when(A) == inf


def test_timers_with_equal_deadlines_fire_in_the_order_they_were_set():
    deadlines = Deadlines()
    for key in (B, C, A):
        deadlines.set(key, 1.0)
    assert [deadlines.pop_due(1.0) for _ in range(3)] == [B, C, A]


def test_setting_a_timer_again_reschedules_it():
    deadlines = Deadlines()
    deadlines.set(A, 1.0)
    deadlines.set(A, 2.0)
    assert deadlines.next() == 2.0
    assert len(deadlines) == 1


def test_a_cancelled_timer_never_fires():
    deadlines = Deadlines()
    deadlines.set(A, 1.0)
    deadlines.cancel(A)
    deadlines.cancel(B)
    assert A not in deadlines
    assert deadlines.pop_due(5.0) is None


def test_a_timer_is_pending_from_set_until_pop():
    deadlines = Deadlines()
    deadlines.set(A, 1.0)
    assert A in deadlines
    deadlines.pop_due(1.0)
    assert A not in deadlines


def test_rescheduling_one_timer_repeatedly_keeps_the_heap_bounded():
    deadlines = Deadlines()
    for step in range(10 * MAX_STALE_ENTRIES):
        deadlines.set(A, float(step))
        assert len(deadlines._heap) <= 2 * len(deadlines) + MAX_STALE_ENTRIES
    assert deadlines.pop_due(1e9) == A


def test_when_returns_the_latest_deadline_until_the_timer_is_cancelled():
    deadlines = Deadlines()
    deadlines.set(A, 7.5)
    deadlines.set(A, 8.5)
    assert deadlines.when(A) == 8.5
    assert deadlines.when(B) == inf
    deadlines.cancel(A)
    assert deadlines.when(A) == inf


def test_heap_is_not_rebuilt_while_stale_entries_are_a_minority():
    deadlines = Deadlines()
    heap = deadlines._heap
    for number in range(10 * MAX_STALE_ENTRIES):
        deadlines.set((str(number), ""), float(number))
    for number in range(4 * MAX_STALE_ENTRIES):  # fewer than live entries
        deadlines.set((str(number), ""), float(number) + 0.5)
    assert deadlines._heap is heap


def test_rebuilding_the_heap_preserves_the_order():
    deadlines = Deadlines()
    keys = [(str(number), "") for number in range(50)]
    for step in range(20):
        for number, key in enumerate(keys):
            deadlines.set(key, float((number * 7 + step * 3) % 50))
    fired = [deadlines.pop_due(100.0) for _ in keys]
    assert sorted(keys, key=lambda key: (int(key[0]) * 7 + 19 * 3) % 50) == fired


KEYS = st.sampled_from([A, B, C])
SET = st.tuples(st.just("set"), KEYS, st.integers(0, 20).map(float))
CANCEL = st.tuples(st.just("cancel"), KEYS, st.just(0.0))
POP = st.tuples(st.just("pop"), st.just(A), st.integers(0, 20).map(float))


@given(st.lists(st.one_of(SET, CANCEL, POP), max_size=200))
def test_deadlines_behave_like_a_sorted_list(steps):
    deadlines = Deadlines()
    model: dict[tuple[str, str], float] = {}
    for verb, key, at in steps:
        if verb == "set":
            deadlines.set(key, at)
            model.pop(key, None)
            model[key] = at  # last in order
        elif verb == "cancel":
            deadlines.cancel(key)
            model.pop(key, None)
        else:
            earliest = min(model, key=model.__getitem__, default=None)
            due = earliest if earliest is not None and model[earliest] <= at else None
            assert deadlines.pop_due(at) == due
            if due is not None:
                del model[due]
        assert deadlines.next() == min(model.values(), default=inf)
