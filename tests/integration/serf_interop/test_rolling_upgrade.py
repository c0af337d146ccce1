"""Upgrades a cluster from an earlier version of our agent to the current one, one agent at a time."""

import signal
from pathlib import Path

import pytest

from tests.compat.versions import GOSSIP, agree, change_tags_and_query, program_of, replace
from tests.support.agents import OURS, agents
from tests.support.waiting import eventually

EARLIER = "c88a032"
"""The first version that derives its initial incarnation from the wall clock.

Older versions reject such incarnations.
"""

OPTIONS = ("-encrypt=AAECAwQFBgcICQoLDA0ODw==", "-tag=role=web")

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def earlier(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, ...]:
    """The command that runs the earlier version."""
    return program_of(EARLIER, tmp_path_factory.mktemp("earlier"))


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL], ids=["leave", "kill"])
def test_a_cluster_agrees_at_every_step_of_a_rolling_upgrade(
    ending: signal.Signals, earlier: tuple[str, ...], tmp_path: Path
) -> None:
    with agents(tmp_path) as cluster:
        running = [cluster.start(earlier, f"web-{number}", *OPTIONS) for number in (1, 2, 3)]
        for agent in running[1:]:
            assert agent.run("join", f"{running[0].host}:7946").returncode == 0
        eventually(lambda: agree(running), GOSSIP, "three of the earlier version to agree")
        for number in range(len(running)):
            seed = running[number - 1]
            running[number] = replace(cluster, running[number], OURS, *OPTIONS, ending=ending, seed=seed)
            eventually(lambda: agree(running), GOSSIP, f"all to agree after step {number}")
            change_tags_and_query(seed, running, number)
