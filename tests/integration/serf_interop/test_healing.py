"""Checks on real sockets that our agents recover within 30 s from faults that permanently split Serf."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.serf_interop.healing import SCENARIOS

pytestmark = [
    pytest.mark.timeout(200),
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("iptables", "ip", "unshare"))),
        reason="NEEDS ROOT, iproute2 AND iptables, for a network namespace",
    ),
]
MAX_RECOVERY_SECONDS = 30.0
"""Maximum seconds from the end of the fault until all agents agree. The simulator uses the same bound."""
DNS_SCENARIO = "seeds move"
"""The scenario that needs DNS. The simulator covers the others (tests/unit/sim/test_outage_recovery.py)."""


@pytest.mark.parametrize(
    "scenario",
    [pytest.param(each, marks=() if each == DNS_SCENARIO else pytest.mark.soak) for each in SCENARIOS],
)
def test_cluster_converges_after_the_fault(
    scenario: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = [sys.executable, "-m", "tests.integration.serf_interop.healing", scenario, str(tmp_path)]
    done = subprocess.run(
        ["unshare", "--net", "--mount", *command], capture_output=True, text=True, timeout=180, check=False
    )
    assert done.returncode == 0, done.stderr
    seconds = json.loads(done.stdout)["seconds"]
    with capsys.disabled():
        print(f"\n    {scenario}: all agree after {seconds:.1f} s")  # noqa: T201 - show the measured time
    assert seconds <= MAX_RECOVERY_SECONDS
