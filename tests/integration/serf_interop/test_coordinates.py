"""Tests round-trip time estimates in a mixed cluster of Serf and our agents, using both CLIs."""

import re

import pytest

from tests.support.agents import OURS, SERF, Agent, agents
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf, pytest.mark.timeout(300)]

ESTIMATE = re.compile(r"Estimated (\S+) <-> (\S+) rtt: (\d+\.\d{3}) ms\n")
PROBE_ROUND_TIMEOUT = 40.0
"""Timeout in seconds for every member to probe every other. Three members take about 3 s."""


def estimate(agent: Agent, client: tuple[str, ...], *names: str) -> float | None:
    """Return the estimated round-trip time in milliseconds, or None if a coordinate is missing."""
    done = agent.run("rtt", *names, client=client)
    if done.returncode:
        assert "Could not find a coordinate for node" in done.stdout + done.stderr
        return None
    found = ESTIMATE.fullmatch(done.stdout)
    assert found, done.stdout
    assert found.groups()[:2] == (names if len(names) == 2 else (names[0], agent.name))
    return float(found[3])


def test_both_clis_estimate_round_trip_times_in_a_mixed_cluster(tmp_path):
    with agents(tmp_path) as cluster:
        ours = cluster.start(OURS, "ours")
        serf = cluster.start(SERF, "serf", f"-join={ours.host}")
        second = cluster.start(OURS, "second", f"-join={ours.host}")
        everybody = (ours, serf, second)
        for agent in everybody:
            for client in (OURS, SERF):
                for names in (("ours", "serf"), ("second",), ("serf", "second")):
                    eventually(
                        lambda a=agent, c=client, n=names: estimate(a, c, *n) is not None,
                        PROBE_ROUND_TIMEOUT,
                        f"{agent.name} to know where {names} are",
                    )
        assert all(estimate(agent, OURS, "ours", "serf") > 0 for agent in everybody)
        ours_stats = ours.run("info").stdout
        assert "coordinate_resets = 0" in ours_stats


def test_agent_with_coordinates_disabled_has_none_and_does_not_affect_others(tmp_path):
    config = tmp_path / "agent.toml"
    config.write_text("disable_coordinates = true\n")
    with agents(tmp_path) as cluster:
        serf = cluster.start(SERF, "serf")
        other = cluster.start(OURS, "other", f"-join={serf.host}")
        quiet = cluster.start(OURS, "quiet", f"-join={serf.host}", f"-config-file={config}")
        eventually(
            lambda: estimate(serf, SERF, "other") is not None, PROBE_ROUND_TIMEOUT, "Serf to know another"
        )
        eventually(
            lambda: estimate(other, SERF, "serf") is not None, PROBE_ROUND_TIMEOUT, "ours to know Serf"
        )
        assert estimate(serf, SERF, "quiet") is None
        assert estimate(other, OURS, "quiet") is None
        assert estimate(quiet, OURS, "quiet") is None
        assert "coordinate_resets" not in quiet.run("info").stdout
        assert set(serf.statuses().values()) == {"alive"}
