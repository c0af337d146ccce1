"""When a host stops responding, its requests in flight are delayed by two seconds, even without gossip-lb."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.lb.blackhole import HOSTS, VANISHING

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables")]
LONGEST = 4.0
"""The maximum latency in seconds. TCP gives up after 2.0 to 2.4 s, and then another server responds."""


def test_no_request_fails_when_hosts_stop_responding(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = ["unshare", "-n", sys.executable, "-m", "tests.e2e.lb.blackhole", str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    with capsys.disabled():
        print(f"\n    {VANISHING} of {HOSTS} hosts vanish: {found}")  # noqa: T201 - a figure for people
    assert found["failures"] == {}
    assert 2.0 <= found["slowest"] <= LONGEST
