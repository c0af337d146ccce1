"""Without Linux, the simulators and the property-based tests work, and the daemons print one line."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

COMPOSE_DEMO = "docker compose up --build --scale web=5"


def without_linux(*command):
    env = os.environ | {"PYTHONPATH": str(ROOT / "tests/support/without_linux")}
    return subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True, check=False)


def run(command):
    return without_linux(sys.executable, "-m", *command.split())


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("gossip agent --bind=127.0.0.1:0", 2),
        ("gossip run", 2),
        ("gossip deploy --rpc-addr=unix:/absent -- true", 2),
        ("gossip members --rpc-addr=unix:/absent", 1),
        ("lb demo", 2),
        ("lb run --bind=127.0.0.1:0", 2),
    ],
)
def test_command_that_needs_linux_points_to_the_compose_demo(command, code):
    done = run(command)
    assert (done.returncode, done.stderr.count("\n")) == (code, 1), done.stderr
    assert "run the program on Linux" in done.stderr
    assert COMPOSE_DEMO in done.stderr
    assert COMPOSE_DEMO in (ROOT / "compose.yaml").read_text()


def test_embedded_agent_says_that_it_needs_linux():
    config = "gossip.AgentConfig(bind='127.0.0.1:0', rpc_addr='')"
    script = f"import gossip, trio; trio.run(gossip.open_agent({config}).__aenter__)"
    assert "run the program on Linux" in without_linux(sys.executable, "-c", script).stderr


@pytest.mark.parametrize(
    "command",
    [
        "gossip sim converge --sizes=3 --runs=1",
        "lb sim converge --sizes=3 --runs=1",
        "lb --help",
        pytest.param("gossip sim swarm --seeds=0..1 --most-nodes=4 --jobs=2", marks=pytest.mark.soak),
        pytest.param("lb sim swarm --seeds=0..1 --most-nodes=4 --jobs=2", marks=pytest.mark.soak),
        pytest.param("lb sim converge --sizes=3 --runs=2 --jobs=2", marks=pytest.mark.soak),
    ],
)
def test_simulators_and_help_work(command):
    done = run(command)
    assert done.returncode == 0, done.stderr


@pytest.mark.soak
@pytest.mark.needs("make")
@pytest.mark.timeout(900)
def test_property_based_tests_pass():
    done = without_linux("make", "--old-file=.venv/ready", "properties", "HYPOTHESIS_PROFILE=quick")
    assert done.returncode == 0, done.stdout + done.stderr
