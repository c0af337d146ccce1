"""Programs that follow the last release's manual run unchanged with the current version."""

import subprocess
import sys
from pathlib import Path

from tests.support.agents import free_block

PROGRAMS = Path(__file__).parent / "programs"


def output(name: str, *words: str) -> list[str]:
    done = subprocess.run(
        [sys.executable, PROGRAMS / name, *words], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_an_agent_runs_inside_another_program():
    assert output("embedded_agent.py", f"{free_block()}.1") == [
        "MemberJoined web-1",
        "event deploy b'v1'",
        "members [('web-1', 'ALIVE')]",
        "the address is in use",
    ]


def test_the_core_runs_under_the_driver_of_another_program():
    assert output("own_driver.py") == ["[('a', 'ALIVE'), ('b', 'ALIVE')]"]


def test_custom_balancer_with_only_up_and_down_states_tracks_the_members():
    assert output("own_balancer.py", free_block()) == [
        "serves web-1",  # no empty list comes first, because the previous run's servers may still work
        "serves web-1 web-2",
        "serves web-1",  # the other one crashed
    ]
