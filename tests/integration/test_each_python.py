"""The agent and gossip-lb start on the oldest and the newest supported Python version.

The suite itself runs on one version. The other interpreters come from this machine or from conda-forge. They
and their locked dependencies are cached in `.python/`.
"""

import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.agents import agents, free_block
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT, eventually

LOCK = ROOT / "images" / "requirements.lock"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
OLDEST = PROJECT["requires-python"].removeprefix(">=")
NEWEST = "3.15"
"""Increase this with each Python release."""

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]  # the first run downloads an interpreter


@pytest.fixture(scope="module", params=(OLDEST, NEWEST))
def programs(request: pytest.FixtureRequest) -> Path:
    """Provide a directory with `gossip` and `gossip-lb` installed for one Python version."""
    version = request.param
    if version == f"{sys.version_info.major}.{sys.version_info.minor}":
        return Path(sys.executable).parent
    folder = ROOT / ".python" / version
    stamp, wanted = folder / "ready", LOCK.read_text() + str(PROJECT)
    if stamp.exists() and stamp.read_text() == wanted:
        return folder / "bin"
    shutil.rmtree(folder, ignore_errors=True)
    if not any(_run(python, "-m", "venv", folder) for python in _interpreters(version)):
        reason = f"no Python {version} here, on which gossip must start: install it, or micromamba"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)
    pip = (folder / "bin" / "pip", "install", "--quiet")
    subprocess.run([*pip, "--only-binary=:all:", "--require-hashes", "-r", LOCK], check=True)
    subprocess.run([*pip, "--no-deps", "-e", ROOT], check=True)
    stamp.write_text(wanted)
    return folder / "bin"


def _interpreters(version: str) -> Iterator[str | Path]:
    yield f"python{version}"
    own = ROOT / ".python" / f"conda-{version}"
    if _run("micromamba", "create", "-y", "-q", "-p", own, "-c", "conda-forge", f"python={version}"):
        yield own / "bin" / "python"


def _run(*command: str | Path) -> bool:
    """Run a command that may not be installed, and return whether it succeeded."""
    return shutil.which(command[0]) is not None and subprocess.run(command, check=False).returncode == 0


def test_an_agent_starts_and_joins_and_leaves(programs: Path, tmp_path: Path) -> None:
    ours = (str(programs / "gossip"),)
    with agents(tmp_path) as started:
        first = started.start(ours, "first")
        second = started.start(ours, "second", f"-join={first.host}")
        eventually(lambda: first.statuses() == {"first": "alive", "second": "alive"}, 20, "both members")
        assert second.run("leave").returncode == 0
        assert second.wait(TIMEOUT) == 0
        eventually(lambda: first.statuses()["second"] == "left", 20, "the leave")


@pytest.mark.haproxy
def test_a_balancer_passes_its_check_and_runs(programs: Path, tmp_path: Path) -> None:
    host = f"{free_block()}.1"
    files = {"config-path": "haproxy.cfg", "master-socket": "m", "admin-socket": "a"}
    shared = ["--start-haproxy", f"--listen={host}:8080", "--stats-bind="]
    shared += [f"--{flag}={tmp_path / name}" for flag, name in files.items()]
    program, log = programs / "gossip-lb", tmp_path / "log"
    checked = subprocess.run([program, "check", *shared], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
    own = ["--stop-haproxy-on-exit", "--node=lb", f"--bind={host}", f"--rpc-addr={host}:7373"]
    with log.open("wb") as sink:
        balancer = subprocess.Popen([program, "run", *shared, *own], stderr=sink)
    try:
        running = 'msg="haproxy supervised"'
        eventually(lambda: running in log.read_text() or balancer.poll() is not None, 60, "the balancer")
        balancer.terminate()
        assert balancer.wait(TIMEOUT) == 0, log.read_text()
    finally:
        balancer.kill()
