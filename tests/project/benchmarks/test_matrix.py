"""The cells, the verdict and the picture of the fault matrix. `make matrix` runs the matrix."""

from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.matrix import picture, verdict
from benchmarks.matrix.__main__ import main
from benchmarks.matrix.cells import GRID, MAX_SECONDS, Cell, Fault, Scope, draw, select
from benchmarks.matrix.clients import MAX_IN_FLIGHT
from benchmarks.matrix.results import Contender, Failure, Outcome, Result, Run
from benchmarks.matrix.schedule import Client, plan

GET, POST, WEBSOCKET = Client.GET, Client.POST, Client.WEBSOCKET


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


def result_of(seconds, *runs):
    return Result(Cell(Fault.CUT, Scope.ALL, seconds, "2.6"), "today", [], list(runs))


@pytest.mark.parametrize(
    ("seconds", "ours", "plain", "is_missed", "is_doubtful"),
    [
        (8, [], [], False, False),
        (8, [GET], [], True, True),
        (9, [GET], [], False, False),
        (8, [WEBSOCKET], [GET] * 50, True, True),
        (8, [GET] * 11, [GET], False, False),
        (8, [GET] * 12, [GET], False, True),
        (8, [GET] * 21, [GET], False, True),
        (8, [GET] * 22, [GET], True, True),
        (30, [GET] * 20, [], False, True),
        (30, [GET] * 21, [], True, True),
        (30, [GET], [POST] * 400, False, False),
    ],
)
def test_verdict_at_each_limit(seconds, ours, plain, is_missed, is_doubtful):
    result = result_of(seconds, run_with(ours=ours, plain=plain, release=[GET] * 500))
    assert verdict.is_missed(result) == is_missed
    assert verdict.is_doubtful(result) == is_doubtful


def test_repeated_cell_is_judged_on_the_sum():
    unlucky, even = run_with(ours=[GET] * 40, plain=[]), run_with(ours=[GET], plain=[GET])
    assert verdict.is_missed(result_of(8, unlucky))
    assert not verdict.is_missed(result_of(8, unlucky, even))
    assert verdict.is_missed(result_of(8, unlucky, unlucky, even))


@pytest.mark.parametrize(
    ("fault", "seconds", "moved", "is_missed"),
    [(Fault.CUT, 8, 2, True), (Fault.CUT, 8, 1, False), (Fault.CUT, 9, 2, False), (Fault.KILL, 8, 2, False)],
)
def test_short_silence_must_move_no_more_clients_than_behind_plain_haproxy(fault, seconds, moved, is_missed):
    run = run_with()
    for contender, count in ((Contender.OURS, moved), (Contender.PLAIN, 1)):
        run.outcomes[contender] = Outcome("2.6.12", 0.0, {GET: 500}, [], count)
    result = Result(Cell(fault, Scope.ONE, seconds, "2.6"), "today", [], [run])
    assert verdict.is_missed(result) == is_missed


@pytest.mark.parametrize(
    ("name", "ours", "plain", "is_missed"),
    [
        ("kill-all-2s-2.6", 210, 50, False),
        ("kill-all-2s-2.6", 211, 500, True),
        ("kill-all-2s-2.6-wait", 71, 50, True),
        ("kill-all-8s-2.6", 71, 50, True),
        ("kill-one-2s-2.6", 71, 50, True),
        ("slow-one-60s-2.6", 9, 200, False),
        ("slow-one-60s-2.6-10hosts", 10, 200, True),
        ("slow-one-60s-2.6-load85", 200, 200, False),
        ("slow-all-60s-2.6", 200, 200, False),
    ],
)
def test_cell_decides_the_baseline_and_the_limit(name, ours, plain, is_missed):
    run = run_with(ours=[GET] * ours, plain=[GET] * plain, release=[GET] * 190)
    result = Result(Cell.parse(name), "today", [], [run])
    assert result.cell.name == name
    assert verdict.is_missed(result) == is_missed


@pytest.mark.parametrize(
    ("client", "seconds", "is_missed"),
    [(WEBSOCKET, 30, False), (WEBSOCKET, 31, True), (Client.TCP, 31, True), (GET, 31, False)],
)
def test_streams_of_a_vanished_host_must_close_in_time(client, seconds, is_missed):
    cell, run = Cell.parse("vanish-one-30s-2.6"), run_with(ours=[])
    assert client in {request.client for request in plan(cell, 0).requests}
    run.outcomes[Contender.OURS].failures.append(Failure(client, 0, run.fault_start + seconds, "closed"))
    assert verdict.is_missed(Result(cell, "today", [], [run])) == is_missed


def test_picture_gives_each_cell_its_own_position():
    results = [Result(cell, "today", [], [run_with(ours=[])]) for cell in GRID]
    shapes = ElementTree.fromstring(picture.picture(results, [Contender.OURS]))
    assert len({(shape.get("x"), shape.get("y")) for shape in shapes if shape.text == "0"}) == len(GRID)


def test_cell_without_plain_haproxy_is_not_judged():
    assert not verdict.is_doubtful(result_of(8, run_with(ours=[GET] * 500)))


@given(st.integers(0, 2**32), st.integers(1, 20))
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


def test_picture_shows_the_smallest_loss_and_marks_the_missed_cell():
    runs = [run_with(ours=[GET], plain=[], release=[GET] * 250), *[run_with(ours=[], plain=[])] * 5]
    result = result_of(8, *runs)
    result.settings.append('haproxy.defaults_lines = ["<&>"]')

    def drawn(contenders):
        shapes = list(ElementTree.fromstring(picture.picture([result], contenders)))
        return {shape.text for shape in shapes}, {shape.get("fill") for shape in shapes}

    texts, colours = drawn(list(Contender))
    assert {"0.1", "0", "25.0"} <= texts
    assert picture.MISSED in colours
    texts, _ = drawn([Contender.OURS, Contender.PLAIN])
    assert "25.0" not in texts


@pytest.mark.parametrize(
    ("ours", "cells", "exit_code"),
    [([], "cut-all-8s-2.6", 0), ([GET], "cut-all-8s-2.6", 1), ([], "cut-*", 2)],
)
def test_stored_results_are_judged_and_drawn_again(tmp_path, ours, cells, exit_code):
    result_of(8, run_with(ours=ours, plain=[])).save(tmp_path)
    assert main([cells, "--kept", "--results", str(tmp_path)]) == exit_code
    assert (picture.MISSED in (tmp_path / "matrix.svg").read_text()) == (exit_code == 1)
