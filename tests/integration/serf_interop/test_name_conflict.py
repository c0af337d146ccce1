"""Starts two of our agents with the same name. The newer one must exit, with or without other members."""

import pytest

from tests.support.agents import OURS, agents
from tests.support.waiting import eventually

EXIT_TIMEOUT = 30.0


@pytest.mark.parametrize("others", [0, pytest.param(2, marks=pytest.mark.system)])
def test_newer_agent_exits_with_code_1_and_the_older_one_keeps_running(others, tmp_path):
    with agents(tmp_path) as started:
        first = started.start(OURS, "web", "-tag=came=first")
        rest = [started.start(OURS, f"n{number}", f"-join={first.host}") for number in range(others)]
        old = (first, *rest)
        eventually(lambda: all(len(agent.members()) == len(old) for agent in old), 20, "a cluster")
        seed = rest[-1] if rest else first
        second = started.start(OURS, "web", "-tag=came=second", f"-retry-join={seed.host}", log_name="second")
        assert second.wait(EXIT_TIMEOUT) == 1, second.log.read_text()
        assert "name conflict lost" in second.log.read_text()
        for agent in old:
            row = agent.members()["web"]
            assert (row.address, row.status) == (f"{first.host}:7946", "alive")
            assert row.tags["came"] == "first"
        assert first.process.poll() is None
