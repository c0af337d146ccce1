"""The scorecard's verdict and report, and the cookies of its visitors."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.scorecard.__main__ import main, select
from benchmarks.scorecard.figures import Count, Figures, Step
from benchmarks.scorecard.report import table
from benchmarks.scorecard.site import load_card, store_card
from benchmarks.scorecard.steps import PLANS
from benchmarks.scorecard.verdict import Fault, failed_steps, missed_goals, regressions
from tests.e2e.containers.visitors import CookieJar

ONE = Count(1, 1000)


@pytest.mark.parametrize(
    ("step", "good", "bad", "fault"),
    [
        (Step.SCALE_UP, Figures(shares=(64, 36)), Figures(shares=(34, 33, 33, 0, 0, 0)), Fault.SHARES),
        (Step.RESTART, Figures(shares=(38, 38, 24)), Figures(shares=(39, 38, 23)), Fault.SHARES),
        (Step.RESTART, Figures(shares=(43, 29, 28)), Figures(shares=(44, 28, 28)), Fault.SHARES),
        (Step.CANARY, Figures(shares=(20, 20, 20)), Figures(shares=(0, 0, 0)), Fault.SHARES),
        (Step.CANARY, Figures(canary_share=15), Figures(canary_share=0), Fault.CANARY_SHARE),
        (Step.CANARY, Figures(canary_share=25), Figures(canary_share=26), Fault.CANARY_SHARE),
        (Step.KILL, Figures(stall=5, failed_requests=ONE, broken_pages=ONE), Figures(stall=5.1), Fault.STALL),
        (Step.QUIET_KILL, Figures(stall=4), Figures(stall=12), Fault.STALL),
        (Step.RESTART, Figures(stall=12), Figures(failed_requests=ONE), Fault.FAILED_REQUESTS),
        (Step.UPDATE, Figures(broken_in_two_tabs=ONE), Figures(broken_pages=ONE), Fault.BROKEN_PAGES),
        (Step.UPDATE, Figures(), Figures(is_update_stopped=True), Fault.UPDATE_RESULT),
        (
            Step.BAD_RELEASE,
            Figures(is_update_stopped=True),
            Figures(failed_requests=ONE),
            Fault.UPDATE_RESULT,
        ),
        (Step.CACHE, Figures(), Figures(cache_misses=ONE), Fault.CACHE_MISSES),
        (Step.CACHE, Figures(), Figures(changed_responses=ONE), Fault.CHANGED_HEADERS),
    ],
)
def test_figure_beyond_its_goal_is_flagged(step, good, bad, fault):
    assert missed_goals(step, good) == []
    assert missed_goals(step, bad) == [fault]


@pytest.mark.parametrize(
    ("figure", "released", "similar", "worse", "fault"),
    [
        ("failed_requests", Count(0, 500), Count(9, 500), Count(10, 500), Fault.FAILED_REQUESTS),
        ("broken_pages", Count(100, 500), Count(200, 500), Count(201, 5000), Fault.BROKEN_PAGES),
        ("broken_in_two_tabs", Count(3, 300), Count(12, 300), Count(27, 300), Fault.TWO_TABS),
        ("stall", 0.1, 2, 4, Fault.STALL),
        ("update_seconds", 50, 77, 78, Fault.UPDATE_TIME),
    ],
)
def test_only_a_clearly_worse_figure_is_a_regression(figure, released, similar, worse, fault):
    baseline = Figures(**{figure: released})
    assert regressions(Step.UPDATE, Figures(**{figure: similar}), baseline) == []
    assert regressions(Step.UPDATE, Figures(**{figure: worse}), baseline) == [fault]


@given(st.integers(0, 1000), st.integers(0, 1000))
def test_equal_or_better_figures_are_never_a_regression(ours, gain):
    def figures(value):
        return Figures(failed_requests=Count(value, 2000), stall=value)

    assert regressions(Step.UPDATE, figures(ours), figures(ours + gain)) == []


def test_28_lost_requests_fail_a_bad_release_whatever_the_last_release_lost():
    card = {Step.BAD_RELEASE: Figures(failed_requests=Count(28, 2000), is_update_stopped=True)}
    assert failed_steps(card, card) == [Step.BAD_RELEASE]


@pytest.mark.parametrize("step", Step)
def test_every_figure_has_a_fixed_limit_in_every_step(step):
    many = Count(28, 100_000)
    figures = Figures(
        failed_requests=many,
        broken_pages=many,
        broken_in_two_tabs=many,
        stall=30,
        shares=(70, 30),
        canary_share=30,
        update_seconds=116,
        is_update_stopped=step is not Step.BAD_RELEASE,
        cache_misses=ONE,
        changed_responses=ONE,
    )
    assert set(missed_goals(step, figures)) == set(Fault)


def test_limit_applies_to_an_update_with_a_websocket_even_if_the_release_is_as_slow():
    slow = {Step.WEBSOCKET: Figures(update_seconds=71)}
    assert failed_steps(slow, slow) == [Step.WEBSOCKET]


def test_lucky_kill_of_the_release_is_not_our_regression():
    assert regressions(Step.KILL, Figures(stall=4), Figures(stall=0.1)) == []


def test_only_our_faults_fail_a_step():
    ours = {Step.RESTART: Figures(stall=20), Step.KILL: Figures(stall=4), Step.QUIET_KILL: Figures(stall=6)}
    released = {Step.RESTART: Figures(stall=3), Step.KILL: Figures(stall=12)}
    assert failed_steps(ours, released) == [Step.RESTART, Step.QUIET_KILL]


def test_table_of_stored_results_flags_both_sites(tmp_path):
    store_card(tmp_path, "ours", {Step.UPDATE: Figures(shares=(50, 50), update_seconds=90)})
    store_card(tmp_path, "released", {Step.UPDATE: Figures(broken_pages=ONE, update_seconds=40)})
    assert table(load_card(tmp_path, "ours"), load_card(tmp_path, "released")).splitlines()[2:] == [
        "| update | ours |  |  |  | 0.0 s | 50/50 | `update` took 90 s |  | update time |",
        "| update | released |  | 1 of 1000 |  | 0.0 s |  | `update` took 40 s | broken pages |  |",
    ]


def test_steps_run_once_and_in_their_usual_order():
    assert select([]) == list(PLANS)
    assert select(["rollback", "update", "update"]) == [Step.UPDATE, Step.ROLLBACK]


def test_unknown_step_is_reported_in_one_line(capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["scale"])
    (line,) = capsys.readouterr().err.splitlines()
    assert "unknown step 'scale': choose from cache, scale-up" in line


def test_cookie_expires_exactly_at_its_max_age():
    jar = CookieJar()
    jar.store(["short=1; Max-Age=2; SameSite=Lax", "session=2; path=/", "deleted=3; Max-Age=0"], now=0.9)
    assert jar.header(now=2.8) == "short=1; session=2"
    assert jar.header(now=3.0) == "session=2"
