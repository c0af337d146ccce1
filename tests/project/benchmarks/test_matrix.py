"""The cells, the verdict and the picture of the fault matrix. `make matrix` runs the matrix."""

from random import Random
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.matrix import picture
from benchmarks.matrix.__main__ import main
from benchmarks.matrix.cells import GRID, MAX_SECONDS, Cell, Fault, Scope, draw, select
from benchmarks.matrix.clients import MAX_IN_FLIGHT
from benchmarks.matrix.results import Contender, Failure, Outcome, Result, Run
from benchmarks.matrix.schedule import Client, plan
from benchmarks.matrix.verdict import (
    FAILING_SCORE,
    MAX_RUNS,
    Sample,
    Verdict,
    judge,
    judge_figures,
    judge_samples,
)

GET, POST, WEBSOCKET = Client.GET, Client.POST, Client.WEBSOCKET
AGAINST, IN_FAVOUR, TIE = Sample(6, 5, 4), Sample(5, 4, 6), Sample(5, 4, 5)
COUNTS = st.integers(0, 500)
SEEDS = st.integers(0, 2**32)
NOISE = st.lists(COUNTS, min_size=1, max_size=20)
"""A distribution of a site's losses: each run loses one of these numbers of requests."""


def run_with(**lost):
    """Return a run of 1,000 requests, in which each named contender loses requests of the listed clients."""
    outcomes = {
        Contender[name.upper()]: Outcome(
            "2.6.12",
            0.0,
            {GET: 500, POST: 494, WEBSOCKET: 6},
            [Failure(each, 1, 2, "closed") for each in clients],
        )
        for name, clients in lost.items()
    }
    return Run("", 2.0, 10.0, 1.0, outcomes)


def result_of(runs, name="cut-all-8s-2.6"):
    return Result(Cell.parse(name), "today", [], runs)


def worse_figures(result):
    return {name for name, verdict in judge_figures(result).items() if verdict is Verdict.WORSE}


def measure_figures(count, seed, noise, regression=0):
    """Repeat `count` figures while they are doubtful, as the runner does. Return the samples of each."""
    dice = Random(seed)
    figures = [[] for _ in range(count)]
    for samples in figures:
        while not samples or judge_samples(samples) is Verdict.DOUBTFUL:
            assert len(samples) < MAX_RUNS
            shared = dice.randrange(100)  # what this run's requests and fault cost every site
            ours, release, twin = (shared + lost for lost in dice.choices(noise, k=3))
            samples.append(Sample(ours + regression, release, twin))
    return figures


@pytest.mark.parametrize(
    ("against", "in_favour", "ties", "verdict"),
    [
        (0, 0, 1, Verdict.OK),
        (0, 1, 0, Verdict.OK),
        (1, 0, 0, Verdict.DOUBTFUL),
        (1, 1, 0, Verdict.DOUBTFUL),
        (1, 0, 2, Verdict.OK),
        (7, 0, 0, Verdict.DOUBTFUL),
        (8, 0, 0, Verdict.WORSE),
        (9, 1, 0, Verdict.DOUBTFUL),
        (10, 1, 0, Verdict.WORSE),
        (8, 0, 22, Verdict.WORSE),
        (11, 4, 0, Verdict.DOUBTFUL),
        (12, 4, 0, Verdict.OK),
    ],
)
def test_verdict_at_each_limit(against, in_favour, ties, verdict):
    assert judge_samples([AGAINST] * against + [IN_FAVOUR] * in_favour + [TIE] * ties) is verdict


@given(st.lists(COUNTS), st.lists(st.builds(Sample, COUNTS, COUNTS, COUNTS), min_size=1, max_size=7))
def test_a_few_runs_never_fail_a_figure_whatever_they_lose(equal, others):
    samples = [Sample(lost, lost, lost) for lost in equal] + others
    assert judge_samples(samples) is not Verdict.WORSE


@given(SEEDS, NOISE)
def test_unchanged_code_almost_never_fails_and_needs_few_runs(seed, noise):
    figures = measure_figures(500, seed, noise)
    verdicts = [judge_samples(samples) for samples in figures]
    assert verdicts.count(Verdict.WORSE) <= 5
    assert sum(map(len, figures)) < 4 * len(figures)


@given(SEEDS, NOISE, st.integers(1, 50))
def test_regression_beyond_the_noise_always_fails(seed, noise, excess):
    [samples] = measure_figures(1, seed, noise, regression=max(noise) - min(noise) + excess)
    assert judge_samples(samples) is Verdict.WORSE
    assert len(samples) == FAILING_SCORE


def test_regression_of_three_percent_mostly_fails_even_in_noise_of_four_percent():
    """A run of an 8 s fault has about 400 requests, so 12 requests are 3%."""
    figures = measure_figures(200, seed=1, noise=range(16), regression=12)
    verdicts = [judge_samples(samples) for samples in figures]
    assert verdicts.count(Verdict.WORSE) >= 160


def test_client_that_fails_only_behind_us_is_worse_although_we_lose_less_in_total():
    run = run_with(ours=[WEBSOCKET], release=[GET] * 50, twin=[GET] * 60)
    result = result_of([run] * FAILING_SCORE)
    assert worse_figures(result) == {"lost WebSocket"}
    assert judge(result) is Verdict.WORSE


def test_losses_that_change_between_kinds_of_clients_are_worse_in_total():
    runs = [run_with(ours=[client], release=[], twin=[]) for client in (GET, POST)]
    assert worse_figures(result_of(runs * (FAILING_SCORE // 2))) == {"lost requests"}


def test_more_moved_clients_are_worse():
    run = run_with(release=[], twin=[])
    run.outcomes[Contender.OURS] = Outcome("2.6.12", 0.0, {GET: 500}, [], moved=1)
    assert worse_figures(result_of([run] * FAILING_SCORE)) == {"moved clients"}


@pytest.mark.parametrize(
    ("name", "client", "seconds", "worse"),
    [
        ("vanish-one-30s-2.6", WEBSOCKET, 10.2, set()),
        ("vanish-one-30s-2.6", WEBSOCKET, 11, {"closing time"}),
        ("vanish-one-30s-2.6", Client.TCP, 11, {"closing time"}),
        ("vanish-one-30s-2.6", GET, 11, set()),
        ("cut-one-30s-2.6", WEBSOCKET, 11, set()),
    ],
)
def test_streams_of_a_vanished_host_must_close_as_soon_as_behind_the_release(name, client, seconds, worse):
    assert client in {request.client for request in plan(Cell.parse(name), 0).requests}
    run = run_with(ours=[], release=[], twin=[])
    for contender, outcome in run.outcomes.items():
        delay = seconds if contender is Contender.OURS else 10
        outcome.failures.append(Failure(client, 0, run.fault_start + delay, "closed"))
    assert worse_figures(result_of([run] * FAILING_SCORE, name)) == worse


def test_plain_haproxy_does_not_decide():
    lost = [GET] * 200
    assert judge(result_of([run_with(ours=lost, release=lost, twin=lost, plain=[])])) is Verdict.OK


def test_cell_without_both_sites_of_the_release_is_not_judged():
    run = run_with(ours=[GET] * 500, release=[], plain=[])
    assert judge(result_of([run] * FAILING_SCORE)) is Verdict.UNJUDGED


@pytest.mark.parametrize(
    "name", ["kill-all-2s-2.6-wait", "slow-one-60s-2.6-10hosts", "slow-one-60s-2.6-load85"]
)
def test_variant_keeps_its_name(name):
    assert Cell.parse(name).name == name


def test_picture_gives_each_cell_its_own_position():
    results = [Result(cell, "today", [], [run_with(ours=[])]) for cell in GRID]
    shapes = ElementTree.fromstring(picture.picture(results, [Contender.OURS]))
    assert len({(shape.get("x"), shape.get("y")) for shape in shapes if shape.text == "0"}) == len(GRID)


@given(SEEDS, st.integers(1, 20))
def test_seed_draws_the_same_cells_and_each_can_be_selected_by_name(seed, count):
    cells = draw(seed, count)
    assert draw(seed, count + 1)[:-1] == cells
    assert select(cell.name for cell in cells) == cells


def test_draws_reach_every_fault_and_duration():
    cells = draw(1, 500)
    assert {cell.fault for cell in cells} == set(Fault) - {Fault.SLOW, Fault.VANISH}
    assert {cell.seconds for cell in cells} == set(range(1, MAX_SECONDS + 1))


def test_pattern_selects_from_the_grid():
    assert select(["*"]) == list(GRID)
    assert [cell.name for cell in select(["dead-*-8s-3.0"])] == [
        "dead-agent-one-8s-3.0",
        "dead-agent-all-8s-3.0",
    ]


@pytest.mark.parametrize(
    "name", ["fire-*", "fire-all-8s-2.6", "cut-all-0s-2.6", "cut-all-31s-2.6", "cut", "cut-all-8s-2.6-load85"]
)
def test_unknown_cell_is_rejected(name):
    with pytest.raises(ValueError, match="no cell matches"):
        select([name])


def test_schedule_depends_only_on_the_cell_and_the_run_and_has_every_client():
    busiest = Cell(Fault.BURST, Scope.ALL, MAX_SECONDS, "2.6")
    schedule = plan(busiest, 0)
    assert schedule == plan(busiest, 0)
    assert schedule != plan(busiest, 1)
    assert {request.client for request in schedule.requests} == set(Client) - {Client.TCP}
    assert len(schedule.requests) < MAX_IN_FLIGHT


def test_picture_shows_the_smallest_loss_and_only_the_chosen_contenders():
    runs = [run_with(ours=[GET], plain=[], release=[GET] * 250), *[run_with(ours=[], plain=[])] * 5]
    result = result_of(runs)
    result.settings.append('haproxy.defaults_lines = ["<&>"]')

    def drawn(contenders):
        return {shape.text for shape in ElementTree.fromstring(picture.picture([result], contenders))}

    assert {"0.1", "0", "25.0"} <= drawn(list(Contender))
    assert "25.0" not in drawn([Contender.OURS, Contender.PLAIN])


@pytest.mark.parametrize(
    ("ours", "runs", "cells", "exit_code", "output"),
    [
        ([], 1, "cut-all-8s-2.6", 0, "plain 0/1000"),
        ([GET], 1, "cut-all-8s-2.6", 0, "doubtful: cut-all-8s-2.6"),
        ([GET], FAILING_SCORE, "cut-all-8s-2.6", 1, "WORSE: lost GET"),
        ([], 1, "cut-*", 2, "1 of 12 cells"),
    ],
)
def test_stored_results_are_judged_and_drawn_again(tmp_path, capsys, ours, runs, cells, exit_code, output):
    result_of([run_with(ours=ours, release=[], twin=[], plain=[])] * runs).save(tmp_path)
    assert main([cells, "--kept", "--results", str(tmp_path)]) == exit_code
    assert output in capsys.readouterr().out
    assert (picture.RED in (tmp_path / "matrix.svg").read_text()) == (exit_code == 1)
