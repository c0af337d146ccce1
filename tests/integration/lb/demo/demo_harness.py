"""Runs `gossip-lb demo`, and looks for the processes that it leaves behind."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import eventually


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory with a short name, for sockets."""
    with tempfile.TemporaryDirectory(prefix="gd-", dir="/tmp") as name:
        yield Path(name)


def leftovers(folder: Path) -> list[str]:
    """Return the command lines of the processes that mention the demo's directory."""
    found = []
    for entry in Path("/proc").iterdir():
        try:
            words = (entry / "cmdline").read_bytes() if entry.name.isdecimal() else b""
        except OSError:
            continue
        if str(folder).encode() in words:
            found.append(words.decode("utf-8", "replace"))
    return found


def assert_no_process_is_left(folder: Path) -> None:
    """Wait for short-lived processes, such as a config validation, and fail if any process remains."""
    eventually(lambda: not leftovers(folder), what=lambda: str(leftovers(folder)))


DEMO_WITHOUT_TIME_LIMITS = """
import math, sys
from lb.cli import main
from lb.demo import cluster, runner, scenario
cluster.LISTEN_TIMEOUT = runner.SCENARIO_TIMEOUT = scenario.STEP_TIMEOUT = math.inf
sys.exit(main())
"""
"""The demo gives up on a slow machine, and these tests must not depend on the machine's speed."""


def demo(folder: Path, *flags: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", DEMO_WITHOUT_TIME_LIMITS, "demo", *flags],
        env={**os.environ, "TMPDIR": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
