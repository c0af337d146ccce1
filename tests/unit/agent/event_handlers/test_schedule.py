"""The order in which the scripts of event handlers run."""

from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.event_handlers.invocation import Invocation
from gossip.agent.event_handlers.schedule import MAX_QUEUED_EVENTS, Schedule, ScriptRun

KINDS = st.sampled_from(["member-join", "member-leave", "user", "query"])
ARRIVALS = st.tuples(st.sampled_from("abc"), KINDS)
ENDINGS = st.integers(0, 2)


def script_run(handler, kind):
    return ScriptRun(handler, "true", Invocation(kind, "", {}, b""))


def started_by(schedule):
    return list(iter(schedule.start_next, None))


@given(st.lists(ARRIVALS | ENDINGS, max_size=30))
def test_member_events_keep_their_order_and_other_events_wait_only_for_their_own_handler(steps):
    schedule = Schedule()
    added, started, running = [], [], []
    for step in [*steps, *[0] * len(steps)]:
        if isinstance(step, tuple):
            added.append(script_run(*step))
            assert schedule.add(added[-1])
        elif running:
            schedule.finish(running.pop(step % len(running)))
        new = started_by(schedule)
        started += new
        running += new
        busy = [run.handler for run in running]
        assert len(busy) == len(set(busy))
        assert sum(run.is_member_event for run in running) <= 1
        assert all(run.handler in busy or run.is_member_event for run in added if run not in started)

    def member_events(runs):
        return [run for run in runs if run.is_member_event]

    def others(runs):
        return sorted((run for run in runs if not run.is_member_event), key=lambda run: run.handler)

    assert member_events(started) == member_events(added)
    assert others(started) == others(added)


@given(st.lists(KINDS, max_size=10))
def test_a_single_handler_gets_all_its_events_in_order(kinds):
    schedule = Schedule()
    runs = [script_run("a", kind) for kind in kinds]
    for run in runs:
        schedule.add(run)
    for run in runs:
        assert started_by(schedule) == [run]
        schedule.finish(run)


def test_a_flood_of_user_events_displaces_no_member_event_and_no_other_handler():
    schedule = Schedule()
    accepted = [schedule.add(script_run("a", "user")) for _ in range(MAX_QUEUED_EVENTS + 1)]
    assert accepted == [True] * MAX_QUEUED_EVENTS + [False]
    assert schedule.add(script_run("a", "member-leave"))
    assert schedule.add(script_run("b", "user"))
    schedule.start_next()
    assert schedule.add(script_run("a", "user"))
