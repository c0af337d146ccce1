"""Tests the availability guarantee on real processes, under random sequences of operations.

To run another scenario for any duration, set PROMISE_SEED and PROMISE_SECONDS:

``PROMISE_SEED=7 PROMISE_SECONDS=3600 pytest tests/e2e/availability/test_availability.py``

Each preventable failure appears in `faults.log` in the test's directory within a minute. To run a scenario
that you have written out, use `tests.e2e.availability.runner`.
"""

import os
from pathlib import Path

import pytest

from tests.e2e.availability.runner import run_scenario
from tests.e2e.availability.scenario import generate, read

SEED = int(os.environ.get("PROMISE_SEED", "1"))
SECONDS = float(os.environ.get("PROMISE_SECONDS", "40"))


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.timeout(4 * SECONDS + 200)
@pytest.mark.early(600)
async def test_no_request_fails_while_a_server_that_could_answer_it_is_up(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = generate(SEED, SECONDS)
    trial = await run_scenario(tmp_path, steps)
    with capsys.disabled():
        print(f"\n    seed {SEED}: {trial.summary()}")  # noqa: T201 - figures for the person who runs this
    assert not trial.faults, trial.report()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_server_added_while_haproxy_cfg_was_invalid_keeps_serving_after_the_fix(
    tmp_path: Path,
) -> None:
    scenario_text = (
        "0 stop-agent rpc-1; 3 break-file; 3 kill-lb; 5 start-agent rpc-1; 9 stop-agent rpc-2; 12 mend-file"
    )
    trial = await run_scenario(tmp_path, read(scenario_text), 3)
    assert not trial.faults, trial.report()
