"""The output and exit codes of ``gossip sim``."""

import subprocess
import sys

import pytest

from gossip.cli.main import run
from gossip.cli.program import DONE, FAILED, INVALID_USAGE
from tests.unit.sim.harness import NEVER_HEALED

GOOD = 'nodes = 4\nprofile = "local"\nduration = 10\n[[acts]]\ndo = "crash"\nnode = "n1"\nat = 2\n'


def test_passing_scenario_exits_with_success(scenario, capsys):
    assert run(["sim", "run", scenario(GOOD)]) == DONE
    assert "agreed" in capsys.readouterr().out


def test_failing_scenario_prints_invariant_seed_scenario_and_trace(scenario, capsys):
    assert run(["sim", "run", scenario(NEVER_HEALED), "--seed", "5"]) == FAILED
    captured = capsys.readouterr()
    assert "after all faults the core agrees: 1 s after the last fault" in captured.out
    assert "seed 5, trace " in captured.out
    assert 'do = "partition"' in captured.out
    assert "broken rule: after all faults the core agrees" in captured.err


def test_different_seeds_give_different_traces(scenario, capsys):
    digests = set()
    for seed in ("1", "2"):
        run(["sim", "run", scenario(GOOD), "-seed", seed])
        digests.add(capsys.readouterr().out.split()[3])
    assert len(digests) == 2


def test_wire_flag_does_not_change_the_output(scenario, capsys):
    run(["sim", "run", scenario(GOOD)])
    by_reference = capsys.readouterr().out
    run(["sim", "run", scenario(GOOD), "--wire"])
    assert capsys.readouterr().out == by_reference


def test_timeline_has_a_line_per_node_and_a_legend(scenario, capsys):
    assert run(["sim", "run", scenario(GOOD), "--timeline"]) == DONE
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines[:4]] == ["n0", "n1", "n2", "n3"]
    assert any("lists a running agent as failed or left" in line for line in lines)


def test_a_timeline_about_one_node_shows_beliefs(scenario, capsys):
    assert run(["sim", "run", scenario(GOOD), "--about", "n1"]) == DONE
    assert "suspect" in capsys.readouterr().out


def test_svg_flag_writes_an_image(scenario, tmp_path):
    target = tmp_path / "run.svg"
    assert run(["sim", "run", scenario(GOOD), "--svg", str(target)]) == DONE
    assert target.read_text().startswith("<svg")


def test_trace_flag_prints_the_whole_trace(scenario, capsys):
    run(["sim", "run", scenario(GOOD), "--trace"])
    assert "n1  crashes" in capsys.readouterr().out


def test_replay_reproduces_the_swarm_run(capsys):
    assert run(["sim", "swarm", "--seeds", "3..3", "--most-nodes", "6", "--digests"]) == DONE
    digest = capsys.readouterr().out.split()[1]
    assert run(["sim", "replay", "3", "--most-nodes", "6"]) == DONE
    assert digest in capsys.readouterr().out


def test_replay_prints_a_scenario_that_run_accepts(scenario, capsys):
    run(["sim", "replay", "3", "--most-nodes", "6"])
    replayed = capsys.readouterr().out
    run(["sim", "replay", "3", "--most-nodes", "6", "--print"])
    path = scenario(capsys.readouterr().out)
    run(["sim", "run", path])
    assert capsys.readouterr().out == replayed


@pytest.mark.system
def test_number_of_jobs_does_not_change_the_output(capsys):
    outputs = []
    for jobs in ("1", "2"):
        assert (
            run(["sim", "swarm", "--seeds", "0..9", "--most-nodes", "5", "--digests", "--jobs", jobs]) == DONE
        )
        outputs.append(capsys.readouterr().out)
    assert outputs[0] == outputs[1]
    assert "10 seeds: every rule held, every core agreed" in outputs[0]


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["swarm", "--seeds", "9..3"], "seeds '9..3' are not A..B"),
        (["swarm", "--seeds", "some"], "seeds 'some' are not A..B"),
        (["run", "/nowhere.toml"], "does not exist"),
        (["replay", "-1"], "unknown flag -1"),
        (["replay", "3", "--about", "n99"], "there is no node 'n99'"),
    ],
)
def test_usage_error_is_one_line(args, message, capsys):
    assert run(["sim", *args]) == INVALID_USAGE
    error = capsys.readouterr().err
    assert message in error
    assert error.count("\n") == 1


def test_invalid_scenario_file_is_a_usage_error(scenario, capsys):
    assert run(["sim", "run", scenario("nodez = 3")]) == INVALID_USAGE
    assert "object contains unknown field `nodez`" in capsys.readouterr().err


def test_unwritable_svg_file_is_reported_as_a_failure(scenario, capsys):
    assert run(["sim", "run", scenario(GOOD), "--svg", "/dev/full"]) == FAILED
    assert "cannot write /dev/full: no space left on device" in capsys.readouterr().err


def test_simulator_does_not_import_trio():
    script = (
        "import sys\nfrom gossip.cli.main import run\n"
        "code = run(['sim', 'replay', '3', '--most-nodes', '4'])\n"
        "assert 'trio' not in sys.modules\nsys.exit(code)"
    )
    subprocess.run([sys.executable, "-c", script], check=True, capture_output=True)
