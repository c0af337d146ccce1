"""The product's one promise, tried on a site of real processes: whatever people do to it, and in which order.

    PROMISE_SEED=7 PROMISE_SECONDS=3600 pytest tests/e2e/availability/test_availability.py

plays another story for as long as you like; `faults.log` in its folder has each fault within a minute.
`tests.e2e.availability.runner` plays one that is written down.
"""

import os
from pathlib import Path

import pytest

from tests.e2e.availability.runner import try_story
from tests.e2e.availability.scenario import invent, read

SEED = int(os.environ.get("PROMISE_SEED", "1"))
SECONDS = float(os.environ.get("PROMISE_SECONDS", "40"))


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.timeout(4 * SECONDS + 200)
@pytest.mark.early(600)
async def test_no_request_fails_while_a_server_that_could_answer_it_is_up(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = invent(SEED, SECONDS)
    trial = await try_story(tmp_path, steps)
    with capsys.disabled():
        print(f"\n    seed {SEED}: {trial.summary()}")  # noqa: T201 - figures for the person who runs this
    assert not trial.faults, trial.report()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_a_server_that_came_while_the_file_was_broken_serves_on_when_it_is_mended(
    tmp_path: Path,
) -> None:
    story = (
        "0 stop-agent rpc-1; 3 break-file; 3 kill-lb; 5 start-agent rpc-1; 9 stop-agent rpc-2; 12 mend-file"
    )
    trial = await try_story(tmp_path, read(story), 3)
    assert not trial.faults, trial.report()
