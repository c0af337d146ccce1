"""The ``gossip-lb sim`` command line."""

import re

import pytest

from gossip.cli.main import run as gossip
from gossip.cli.program import DONE, FAILED, INVALID_USAGE
from lb.cli import run as gossip_lb
from tests.unit.sim.harness import NEVER_HEALED

CUT_OFF = """
nodes = 5
duration = 100
start = "agreed"
[tags.n0]
role = "lb"
[tags."n1..n4"]
role = "backend"
port = "8000"
[[acts]]
do = "partition"
at = 20
for = 60
one = ["n3"]
"""


@pytest.mark.system
def test_swarm_reports_swaps_per_run_and_in_total(capsys):
    assert gossip_lb(["sim", "swarm", "--seeds", "0..4", "--most-nodes", "6"]) == DONE
    out = capsys.readouterr().out
    per_run = [int(number) for number in re.findall(r"^seed \d+: swaps (\d+)", out, re.MULTILINE)]
    assert len(per_run) == 5
    assert f"in total: swaps {sum(per_run)}, " in out
    assert "5 seeds: every rule held, every core agreed" in out


@pytest.mark.system
def test_parallel_jobs_give_the_same_results(capsys):
    outputs = []
    for jobs in ("1", "2"):
        gossip_lb(["sim", "swarm", "--seeds", "0..5", "--most-nodes", "5", "--digests", "--jobs", jobs])
        outputs.append(capsys.readouterr().out)
    assert outputs[0] == outputs[1]


def test_a_site_can_be_printed_edited_and_run_again(scenario, capsys):
    gossip_lb(["sim", "replay", "3"])
    drawn = capsys.readouterr().out
    gossip_lb(["sim", "replay", "3", "--print"])
    printed = capsys.readouterr().out
    assert 'do = "order"' in printed
    assert gossip_lb(["sim", "run", scenario(printed)]) == DONE
    assert capsys.readouterr().out == drawn


def test_balancers_add_only_the_line_about_swaps(scenario, capsys):
    played = scenario(CUT_OFF)
    assert gossip_lb(["sim", "run", played]) == DONE
    with_balancers = capsys.readouterr().out.splitlines()
    assert gossip(["sim", "run", played]) == DONE
    without = capsys.readouterr().out.splitlines()
    assert [line for line in with_balancers if not line.startswith("swaps ")] == without
    (swaps,) = set(with_balancers) - set(without)
    assert swaps.startswith("swaps 3, later undone 1, backends emptied by failures alone 0, ")


def test_invariant_violation_fails_the_run(scenario, capsys):
    assert gossip_lb(["sim", "run", scenario(NEVER_HEALED)]) == FAILED
    captured = capsys.readouterr()
    assert "swaps " in captured.out
    assert "broken rule: after all faults the core agrees" in captured.err


@pytest.mark.parametrize(
    ("args", "complaint"),
    [
        (["swarm", "--seeds", "9..3"], "seeds '9..3' are not A..B"),
        (["run", "/nowhere.toml"], "does not exist"),
        (["replay", "3", "--about", "n99"], "there is no node 'n99'"),
    ],
)
def test_usage_error_is_one_line(args, complaint, capsys):
    assert gossip_lb(["sim", *args]) == INVALID_USAGE
    error = capsys.readouterr().err
    assert complaint in error
    assert error.count("\n") == 1


def test_gossip_sim_reports_no_balancer_counts(capsys):
    gossip(["sim", "swarm", "--seeds", "0..1", "--most-nodes", "4"])
    assert capsys.readouterr().out == "2 seeds: every rule held, every core agreed\n"
