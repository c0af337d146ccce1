"""Clusters in which one agent after the other changes its version, for tests.

The other version is a commit of this repository; its files are taken from the history.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.support.agents import Agent, Agents, eventually
from tests.support.paths import ROOT

NOT_YET = (3, 14)
GOSSIP = 20.0
"""Bound on a wait for something that gossip carries."""


def program_of(commit: str, folder: Path, package: str = "gossip") -> tuple[str, ...]:
    """Unpack the version `commit` into `folder`; return its command, or skip if there is no history.

    `package` is the program: ``gossip`` or ``lb``.
    """
    if sys.version_info >= NOT_YET:
        pytest.skip(f"VERSION {commit} DOES NOT START ON PYTHON 3.14")
    if package == "lb" and not hasattr(os, "pidfd_open"):
        pytest.skip(f"VERSION {commit} NEEDS os.pidfd_open, WHICH THIS PYTHON WAS BUILT WITHOUT")
    packages = dict.fromkeys(("gossip", package))
    done = subprocess.run(
        ["git", "-C", str(ROOT), "archive", commit, *packages], capture_output=True, check=False
    )
    if done.returncode:
        pytest.skip(f"VERSION {commit} IS NOT IN THE HISTORY: {done.stderr.decode().strip()}")
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "-C", str(folder)], input=done.stdout, check=True)
    python = ("env", f"PYTHONPATH={folder}", sys.executable, "-P")  # -P: not the package of this directory
    where = subprocess.run(
        [*python, "-c", "import gossip; print(gossip.__file__)"], capture_output=True, text=True, check=True
    )
    assert where.stdout.startswith(str(folder))
    return (*python, "-m", package)


def agree(everybody: Sequence[Agent]) -> bool:
    """Whether every agent, old or new, holds all of them alive and with the same tags."""
    views = [agent.members() for agent in everybody]
    return (
        all(view == views[0] for view in views)
        and len(views[0]) == len(everybody)
        and all(row.status == "alive" for row in views[0].values())
    )


def replace(
    cluster: Agents,
    old: Agent,
    program: tuple[str, ...],
    *options: str,
    ending: signal.Signals,
    seed: Agent,
) -> Agent:
    """Stop `old` and start `program` under its name and address."""
    old.signal(ending)
    old.wait(20)
    new = cluster.start(program, old.name, *options, host=old.host)
    assert new.run("join", f"{seed.host}:7946").returncode == 0
    return new


def hear_of_events(sender: Agent, everybody: Sequence[Agent], number: int) -> None:
    """Let `sender` change its tags and send a query that every version answers."""
    assert sender.run("tags", "-set", f"step={number}").returncode == 0
    eventually(
        lambda: all(a.members()[sender.name].tags.get("step") == str(number) for a in everybody),
        GOSSIP,
        f"the tags of {sender.name} everywhere",
    )
    done = sender.run("reachability")
    assert done.returncode == 0, done.stdout + done.stderr
