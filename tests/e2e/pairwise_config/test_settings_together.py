"""Features that work alone also work together: runs both programs with pairs of all their settings.

Each row of settings starts ``gossip agent``, ``gossip-lb run`` and HAProxy in new namespaces. The test uses,
reloads and stops them, and restarts them on the files that they left. `make soak` runs all rows for other
seeds. To choose seeds, run ``TOGETHER_SEEDS=5,6,7 python -m pytest -m soak tests/e2e/pairwise_config``.
"""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from tests.e2e.pairwise_config.__main__ import SANDBOX, start
from tests.e2e.pairwise_config.program import command_for, filled, write_files
from tests.e2e.pairwise_config.rows import Combinations

SEED, ROWS = 1, 12
"""The rows of this seed that run by default cover 90% of all pairs."""
JOBS = 2 * (os.cpu_count() or 1)  # a row spends half of its time waiting
SEEDS = os.environ.get("TOGETHER_SEEDS", "2,3").split(",")

pytestmark = [
    pytest.mark.needs("netns"),
    pytest.mark.system,
    pytest.mark.serf,
    pytest.mark.haproxy,
    pytest.mark.timeout(1800),
]


def faults(seed: int, most: int) -> str:
    """Return the failures among the first rows of a seed, each with the command that reproduces it.

    A row that fails in parallel is retried alone, because joins and reloads can time out on a busy machine.
    """
    rows = [settings for settings, _ in Combinations(seed).rows(most)]
    with ThreadPoolExecutor(JOBS) as pool:
        codes = list(pool.map(lambda row: start(seed, row, rows[row]).returncode, range(len(rows))))
    again = [(row, start(seed, row, rows[row])) for row, code in enumerate(codes) if code]
    return "\n\n".join(
        f"python -m tests.e2e.pairwise_config --seed {seed} --row {row}\n{done.stdout}"
        for row, done in again
        if done.returncode
    )


def test_both_programs_work_with_pairs_of_all_settings():
    assert not (found := faults(SEED, ROWS)), found


@pytest.mark.soak
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("seed", SEEDS)
def test_both_programs_work_with_all_pairs(seed):
    assert not (found := faults(int(seed), 1000)), found


def test_settings_that_exclude_each_other_are_refused_by_name(tmp_path):
    combinations = Combinations(SEED)
    combinations.rows(ROWS)
    write_files(tmp_path, {})
    examples = {}
    for names, (settings, reason) in combinations.refused.items():
        assert len(names) > 1, f"{reason}: this names only {names}"
        examples[names[0].partition(".")[0]] = settings
    assert set(examples) == {"agent", "lb", "haproxy"}
    for settings in examples.values():
        command = command_for("lb", filled(settings, tmp_path), tmp_path, Random(0))
        done = subprocess.run(
            [*SANDBOX, *command.words("run", *command.flags, *command.lb_flags)],
            capture_output=True, text=True, timeout=60, env=os.environ | command.variables, check=False,
        )  # fmt: skip
        assert (done.returncode, len(done.stderr.splitlines())) == (2, 1), f"{command}: {done.stderr}"
