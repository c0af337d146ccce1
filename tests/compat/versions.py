"""Helpers for clusters whose agents are upgraded or downgraded one at a time.

The other version is a commit of this repository. Its files are extracted from the git history.
"""

import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from gossip.errors import ConfigError
from tests.support.agents import Agent, Agents
from tests.support.releases import extract
from tests.support.waiting import eventually

GOSSIP = 20.0
"""Seconds to wait for information to spread by gossip."""


def program_of(commit: str, folder: Path, package: str = "gossip") -> tuple[str, ...]:
    """Extract `commit` into `folder` and return its command. Skip the test if there is no git history.

    `package` selects the program: ``gossip`` or ``lb``.
    """
    try:
        extract(commit, folder, "gossip", package)
    except ConfigError as error:
        pytest.skip(str(error))
    # -P keeps the current directory's package off the path
    python = ("env", f"PYTHONPATH={folder}", sys.executable, "-P")
    where = subprocess.run(
        [*python, "-c", "import gossip; print(gossip.__file__)"], capture_output=True, text=True, check=True
    )
    assert where.stdout.startswith(str(folder))
    return (*python, "-m", package)


def agree(everybody: Sequence[Agent]) -> bool:
    """Return whether every agent, old or new, sees all agents as alive and with the same tags."""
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


def change_tags_and_query(sender: Agent, everybody: Sequence[Agent], number: int) -> None:
    """Make `sender` change its tags and send a query that every version responds to."""
    assert sender.run("tags", "-set", f"step={number}").returncode == 0
    eventually(
        lambda: all(a.members()[sender.name].tags.get("step") == str(number) for a in everybody),
        GOSSIP,
        f"the tags of {sender.name} everywhere",
    )
    done = sender.run("reachability")
    assert done.returncode == 0, done.stdout + done.stderr
