"""The code that the paper reproductions share: the process pool, confidence intervals, tables and plots."""

from random import Random
from statistics import NormalDist

import msgspec
import pytest

from benchmarks.papers.confidence import (
    Estimate,
    bootstrap,
    mean,
    median,
    proportion,
    quantile,
    student_quantile,
)
from benchmarks.papers.plot import Panel, Series, draw
from benchmarks.papers.pool import MAX_JOBS, Journal, gather
from benchmarks.papers.table import markdown

pytestmark = pytest.mark.system


class Sum(msgspec.Struct, frozen=True):
    one: int
    other: int


class Total(msgspec.Struct, frozen=True):
    total: int


def add(work: Sum) -> Total:
    return Total(work.one + work.other)


def never(work: Sum) -> Total:
    raise AssertionError(f"{work} was done already")


WORK = [Sum(number, 1) for number in range(20)]


@pytest.mark.parametrize("jobs", [1, 2])
def test_results_keep_their_order_with_any_number_of_processes(jobs):
    assert list(gather(add, WORK, jobs=jobs)) == [(work, Total(work.one + 1)) for work in WORK]


@pytest.mark.parametrize("jobs", [0, MAX_JOBS + 1])
def test_the_number_of_processes_is_bounded(jobs):
    with pytest.raises(ValueError, match="jobs must be from 1 to 64"):
        list(gather(add, WORK, jobs=jobs))


def test_interrupted_measurement_resumes_from_saved_results(tmp_path):
    path = tmp_path / "runs.jsonl"
    list(gather(add, WORK[:12], journal=Journal(path, Total)))
    with path.open("a") as file:
        file.write('[{"one":12,"ot')  # simulate a kill in the middle of writing a line
    found = dict(gather(add, WORK[:14], journal=Journal(path, Total)))
    assert len(path.read_text().splitlines()) == 14
    assert dict(gather(never, WORK[:14], journal=Journal(path, Total))) == found


def test_results_of_another_measurement_are_rejected_with_file_and_line(tmp_path):
    path = tmp_path / "runs.jsonl"
    path.write_text('[{"one":1},{"totals":2}]\n')
    with pytest.raises(ValueError, match=r"runs\.jsonl:1: .*total"):
        Journal(path, Total)


@pytest.mark.parametrize(
    ("freedom", "quantile"), [(2, 4.303), (4, 2.776), (9, 2.262), (30, 2.042), (1000, 1.962)]
)
def test_student_quantile_matches_published_tables(freedom, quantile):
    assert student_quantile(freedom) == pytest.approx(quantile, rel=0.01)


def test_mean_interval_is_unbounded_for_two_values_and_empty_for_equal_values():
    assert mean([1.0, 3.0]).text() == "2.00 [too few]"
    assert mean([2.0] * 3) == Estimate(2.0, 2.0, 2.0)


def test_wilson_interval_matches_the_textbook_example():
    share = proportion(8, 10)
    assert (share.low, share.high) == (pytest.approx(0.4902, abs=1e-4), pytest.approx(0.9433, abs=1e-4))
    assert proportion(0, 10).low == pytest.approx(0.0)
    assert 0.27 < proportion(0, 10).high < 0.28


@pytest.mark.parametrize("estimate", [mean, median])
def test_intervals_cover_the_true_value_at_about_the_stated_level(estimate):
    rng = Random(1)
    draws = [[NormalDist(5, 2).inv_cdf(1 - rng.random()) for _ in range(40)] for _ in range(60)]
    held = sum(found.low <= 5 <= found.high for found in map(estimate, draws))
    assert 51 <= held <= 60


def test_bootstrap_is_deterministic():
    values = [Random(2).random() for _ in range(30)]
    assert bootstrap(values, max) == bootstrap(values, max)


def test_quantile_interpolates_between_neighbours():
    assert quantile([1.0, 2.0, 4.0], 0.75) == 3.0
    assert quantile([7.0], 0.99) == 7.0


def test_markdown_table_rejects_rows_of_the_wrong_length():
    assert markdown(["N", "ours"], [[6, "1.5"]]) == "| N | ours |\n|---|--:|\n| 6 | 1.5 |\n"
    with pytest.raises(ValueError, match="3 cells, but the header has 2"):
        markdown(["N", "ours"], [[1, 2, 3]])


def test_same_data_gives_the_same_svg(tmp_path):
    pytest.importorskip("matplotlib", reason="pictures need the dependency group bench")
    series = [
        Series("ours", [1, 2], [Estimate(1.0, 0.5, 2.0), 3.0]),
        Series("paper", [1], [2.0], is_paper=True),
    ]
    panel = Panel(title="time", x="members", y="s", series=series, y_scale="log")
    for name in ("one.svg", "other.svg"):
        draw(tmp_path / name, [panel])
    assert (tmp_path / "one.svg").read_bytes() == (tmp_path / "other.svg").read_bytes()
