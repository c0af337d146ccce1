"""When a host stops responding, its requests in flight are retried after 20 s, even without gossip-lb."""

from pathlib import Path

import pytest

from tests.e2e.lb.blackhole import HOSTS, VANISHING
from tests.e2e.lb.namespace import run_in_namespace

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables")]
KEEPALIVE_TIMEOUT = 19.0
"""Seconds of silence that a connection survives at least."""


def test_no_request_fails_when_hosts_stop_responding(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    found = run_in_namespace("tests.e2e.lb.blackhole", tmp_path, timeout=100)
    with capsys.disabled():
        print(f"\n    {VANISHING} of {HOSTS} hosts vanish: {found}")  # noqa: T201 - a figure for people
    assert found["failures"] == {}
    assert found["slowest"] >= KEEPALIVE_TIMEOUT
