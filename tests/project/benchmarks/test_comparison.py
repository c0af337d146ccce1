"""Log parsing and result handling of the Serf comparison. The full benchmark only runs in `make bench`."""

import tomllib
from io import BytesIO
from math import inf
from xml.etree.ElementTree import fromstring

import pytest

from benchmarks.comparison import baseline, page
from benchmarks.comparison.agent_log import AgentLog
from benchmarks.comparison.contender import ALIVE, FAILED, OURS, SERF, Contender
from benchmarks.comparison.figures import FIGURES, INSTRUMENT
from benchmarks.comparison.namespace import isolating_command
from benchmarks.comparison.picture import picture
from benchmarks.comparison.plans import PLANS, select, turn
from benchmarks.comparison.results import Origin, Results
from benchmarks.comparison.trial import Sample, Trial

ORIGIN = Origin("2026-01-05", "abc1234", "2 cores")
OUR_LINE = (
    'ts=2026-01-05T10:00:00.000Z level=info logger=gossip.agent msg="member {}" member={} addr=10.0.0.1:7946'
)
SERFS_LINE = "    2026/01/05 10:00:00 [INFO] serf: EventMember{}: {} 10.0.0.1"


def log_of(program: str, *lines: str) -> AgentLog:
    text = "".join(f"{line}\n" for line in lines)
    log = AgentLog(Contender(program), "n1", BytesIO(text.encode()))
    log.close()
    return log


@pytest.mark.parametrize(
    ("program", "line", "joined", "failed", "left"),
    [
        ("/venv/bin/gossip", OUR_LINE, "joined", "failed", "left"),
        ("serf", SERFS_LINE, "Join", "Failed", "Leave"),
    ],
)
def test_log_parser_tracks_alive_members_and_failures(program, line, joined, failed, left):
    events = [(joined, "n1"), (joined, "n2"), (joined, "n3"), (joined, "n4"), (failed, "n2"), (left, "n3")]
    log = log_of(program, "starting", *(line.format(*each) for each in events), line.format(joined, "n2"))
    assert log.alive == {"n2", "n4"}
    assert log.failures == ["n2"]
    failed_at, back_at = log.since("n2", FAILED), log.since("n2", ALIVE)
    assert failed_at <= back_at == log.changed_at
    assert log.since("n4", FAILED) is None


def test_log_tail_keeps_the_last_lines():
    assert log_of("gossip", "a", "b", "c", "address in use").tail == "b\nc\naddress in use"


@pytest.mark.system
@pytest.mark.serf
@pytest.mark.needs("netns", "setpriv")
@pytest.mark.timeout(200)
@pytest.mark.parametrize("contender", [OURS, SERF], ids=["ours", "serf"])
def test_trial_sees_each_change_reach_real_agents(contender):
    changes = ("event", "tags", "leave", "join")
    samples = list(Trial(4, ("gently", *changes)).run(contender, isolating_command(), limit=180.0))
    assert [sample.figure for sample in samples] == [*changes, INSTRUMENT]
    assert all(0 < sample.value < inf for sample in samples)


def results(**ratios: float) -> Results:
    """Return results in which Serf's samples are 1, 2 and 9, and ours are these multiplied by `ratios`."""
    found = Results(ORIGIN, "Serf")
    for figure, ratio in ratios.items():
        for value in (1.0, 9.0, 2.0):
            found.add("Serf", Sample(figure, 8, value))
            found.add("ours", Sample(figure, 8, value * ratio))
    return found


def test_tables_have_medians_worst_values_and_the_ratio():
    found = results(leave=0.5)
    found.add("ours", Sample("crowd", 300, inf))
    assert [table.splitlines()[2:] for table in found.tables().split("\n\n")] == [
        ["| graceful leave, ms | 8 | 1000 | 4500 | 2000 | 9000 | 0.50 | 0.25 | 3 |"],
        ["| 20 start per second, until the first agent sees all, s | 300 | never |  |  |  |  | 1.5 | 1 |"],
    ]


def test_picture_labels_the_medians_of_convergence_and_omits_other_figures():
    found = results(leave=0.02, rest=0.5)
    found.add("ours", Sample("simulated", 1000, inf))
    texts = [element.text for element in fromstring(picture(found))]
    assert {"graceful leave", "40 ms", "2 s", "1,000", "never"} <= set(texts)
    assert FIGURES["rest"].label not in texts


def test_selection_keeps_the_preparations_and_runs_once_per_size():
    assert select(PLANS["bench"], ["quarter"], [16, 48]) == [turn(n, "gently calm quarter") for n in (16, 48)]
    assert select(PLANS["bench"], ["busy"], []) == [turn(32, "gently calm calm busy")]


def test_samples_of_an_aborted_run_can_be_loaded(tmp_path):
    file = tmp_path / "build" / "bench.jsonl"
    Results(ORIGIN, "Serf", file).add("ours", Sample("crowd", 300, float("inf")))
    kept = Results.kept(file)
    assert (kept.origin, kept.peer, kept.of("ours", "crowd", 300)) == (ORIGIN, "Serf", [float("inf")])


def test_only_a_ratio_beyond_its_tolerance_counts_as_worse(tmp_path):
    file = tmp_path / "baseline.toml"
    baseline.write(results(leave=1.0, rest=0.5, start=9.0), file)
    assert list(baseline.worse(results(leave=1.4, rest=0.1, start=9.0), file)) == []
    assert list(baseline.worse(results(leave=1.6, rest=0.5), file)) == [
        "graceful leave: 1.60 times Serf's, was 1.00, at most 1.50",
        "start, until the IPC answers: not measured",
    ]


def test_new_baseline_keeps_manually_edited_tolerances(tmp_path):
    file = tmp_path / "baseline.toml"
    baseline.write(results(leave=1.0), file)
    file.write_text(file.read_text().replace("tolerance = 0.5", "tolerance = 0.9"))
    baseline.write(results(leave=2.0), file)
    assert list(baseline.worse(results(leave=3.7), file)) == []


def test_committed_baseline_matches_the_guard_plan():
    (agents,) = {turn.trial.agents for turn in PLANS["bench-guard"]} - {1}
    wanted = tomllib.loads(baseline.FILE.read_text())
    assert set(wanted) <= set(FIGURES)
    assert {each["agents"] for each in wanted.values()} == {1, agents}


def test_serf_is_never_run_with_more_than_200_agents():
    assert all(turn.only_ours for plan in PLANS.values() for turn in plan if turn.trial.agents > 200)


def test_run_rewrites_only_its_own_section_of_the_results_page(tmp_path):
    copy = tmp_path / "results.md"
    copy.write_text(page.PAGE.read_text())
    for name in ("make bench", "make bench-dense"):
        page.write(name, results(leave=0.5), copy)
        page.write(name, results(leave=0.25), copy)
    text = copy.read_text()
    assert text.count("| graceful leave, ms | 8 | 500 |") == text.count("2026-01-05, abc1234") == 2
    assert text.rpartition(page.END)[2] == page.PAGE.read_text().rpartition(page.END)[2]
