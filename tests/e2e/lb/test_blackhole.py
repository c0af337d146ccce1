"""When a host stops responding, its requests in flight are retried after 20 s, even without gossip-lb."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.lb.blackhole import HOSTS, VANISHING

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables")]
KEEPALIVE_TIMEOUT = 19.0
"""Seconds of silence that a connection survives at least."""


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
    assert found["slowest"] >= KEEPALIVE_TIMEOUT
