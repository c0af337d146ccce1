"""The simulator's event queue runs events in chronological order."""

from functools import partial
from math import inf

from hypothesis import given
from hypothesis import strategies as st

from gossip.sim.schedule import BUCKET_WIDTH, Schedule


def test_events_run_in_chronological_order():
    schedule, seen = Schedule(), []
    for time in (3.0, 1.0, 2.0):
        schedule.at(time, lambda time=time: seen.append((time, schedule.now)))
    schedule.run(10.0)
    assert seen == [(1.0, 1.0), (2.0, 2.0), (3.0, 3.0)]
    assert schedule.now == 10.0


def test_simultaneous_events_run_in_insertion_order():
    schedule, seen = Schedule(), []
    for name in "abc":
        schedule.at(1.0, lambda name=name: seen.append(name))
    schedule.run(1.0)
    assert seen == ["a", "b", "c"]


def test_event_that_is_not_due_stays_pending():
    schedule, seen = Schedule(), []
    schedule.at(2.0, lambda: seen.append("late"))
    schedule.run(1.9)
    assert not seen
    assert schedule.next() == 2.0
    schedule.run(9.0)
    assert seen == ["late"]


def test_event_in_the_past_runs_immediately_without_rewinding_the_clock():
    schedule, seen = Schedule(), []
    schedule.at(5.0, lambda: schedule.at(1.0, lambda: seen.append(schedule.now)))
    schedule.run(6.0)
    assert seen == [5.0]
    assert schedule.next() == inf


@given(st.lists(st.tuples(st.integers(0, 4), st.integers(0, 2))))
def test_the_order_of_events_does_not_depend_on_how_far_ahead_they_were_scheduled(steps):
    schedule, seen, events = Schedule(), [], []
    unit, now = BUCKET_WIDTH / 2, 0
    for number, (delay, advance) in enumerate(steps):
        event = ((now + delay) * unit, number)
        events.append(event)
        schedule.at(event[0], partial(seen.append, event))
        now += advance
        schedule.run(now * unit)
        assert seen == sorted(each for each in events if each[0] <= schedule.now)
        assert schedule.next() == min((at for at, _ in events if at > schedule.now), default=float("inf"))
    schedule.run(float("inf"))
    assert seen == sorted(events)


def test_an_event_at_infinity_delays_no_other_event():
    schedule, seen = Schedule(), []
    for at in (float("inf"), 2.0, 1.0):
        schedule.at(at, partial(seen.append, at))
    schedule.run(3.0)
    assert seen == [1.0, 2.0]
