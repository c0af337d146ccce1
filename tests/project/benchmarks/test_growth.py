"""The benchmark of one agent among played members."""

import pytest

from benchmarks.growth.__main__ import main
from benchmarks.growth.crowd import EVENTS
from benchmarks.growth.crowd_report import OURS, SERF, crowd_report


def run_with(cpu, stall=1):
    figures = {"cpu": cpu, "stall_cpu": stall, "stall": stall, "memory": 30, "wrong": 0}
    return {f"{event}_{name}": value for event in EVENTS for name, value in figures.items()}


def test_goals_use_the_median_cost_and_the_worst_stall():
    agents = {
        (1000, OURS): [run_with(20)],
        (5000, OURS): [run_with(110), run_with(120), run_with(900, stall=70)],
        (5000, SERF): [run_with(100)],
        (10_000, OURS): [run_with(600)],
    }
    goals = crowd_report(agents, {}).splitlines()[-7:]
    measured = [line.split(" | ")[1].removesuffix("\N{MULTIPLICATION SIGN}") for line in goals]
    assert measured == ["70 ms", "1.20", *5 * ["3.0"]]


@pytest.mark.soak
@pytest.mark.serf
@pytest.mark.needs("netns", "setpriv", "history")
@pytest.mark.timeout(400)
def test_each_program_ends_with_the_true_status_of_all_played_members(capsys):
    assert main(["--members", "60", "--features", "--runs", "1"]) == 0
    rows = [line for line in capsys.readouterr().out.splitlines() if line.startswith("| 60 |")]
    assert [row.split()[-2] for row in rows] == ["0", "0", "0"]
