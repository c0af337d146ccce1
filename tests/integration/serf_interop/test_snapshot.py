"""Checks that our agent and Serf can each rejoin a cluster from a snapshot that the other wrote."""

import signal
from pathlib import Path

import pytest

from gossip.agent.state.snapshot_format import read_snapshot
from tests.support.agents import OURS, SERF, Agent, Agents, agents
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf, pytest.mark.timeout(300)]

TIMEOUT = 40.0
CLOCKS = ("member_time", "event_time", "query_time")


def lamport_clocks(agent: Agent) -> dict[str, int]:
    """Return an agent's Lamport clocks, as reported by its `info` command."""
    lines = [line.strip().split(" = ") for line in agent.run("info").stdout.splitlines() if " = " in line]
    return {name: int(value) for name, value in lines if name in CLOCKS}


def restart_as(
    cluster: Agents, program: tuple[str, ...], last: Agent, snapshot: Path, *options: str
) -> Agent:
    """Start a replacement for a stopped agent, with the same name, address and snapshot."""
    cluster.all.remove(last)
    before, cluster.all = cluster.all, []
    agent = cluster.start(program, last.name, f"-snapshot={snapshot}", *options)
    cluster.all = [agent, *before]
    assert agent.host == last.host
    return agent


@pytest.mark.parametrize(("first", "second"), [(SERF, OURS), (OURS, SERF)])
def test_killed_agent_rejoins_from_a_snapshot_of_either_implementation(first, second, tmp_path):
    snapshot = tmp_path / "agent.snap"
    with agents(tmp_path) as cluster:
        agent = cluster.start(first, "moving", f"-snapshot={snapshot}")
        other = cluster.start(SERF, "two words", f"-join={agent.host}")
        third = cluster.start(OURS, "third", f"-join={agent.host}")
        eventually(lambda: len(agent.members()) == 3, TIMEOUT, "three members")
        for number in range(3):
            assert third.run("event", "-coalesce=false", f"deploy{number}").returncode == 0
        assert third.run("query", "-timeout=500ms", "load").returncode == 0

        def is_written() -> bool:
            # Serf flushes a snapshot line only when another line follows at least half a second later.
            assert agent.run("tags", "-set", "a=b").returncode == 0
            third.run("event", "-coalesce=false", "again")
            kept = read_snapshot(snapshot.read_bytes(), rejoin=False)
            names = {peer.name for peer in kept.alive}
            return names >= {"two words", "third"} and kept.clocks[1] >= 3 and kept.clocks[2] >= 1

        eventually(is_written, TIMEOUT, "members and clocks in the file")
        agent.signal(signal.SIGKILL)
        agent.wait(TIMEOUT)
        kept = read_snapshot(snapshot.read_bytes(), rejoin=False)
        agent = restart_as(cluster, second, agent, snapshot)
        eventually(
            lambda: (
                [agent.statuses().get(name) for name in ("moving", "two words", "third")] == ["alive"] * 3
            ),
            TIMEOUT,
            "the cluster again",
        )
        now = lamport_clocks(agent)
        assert all(now[name] > last for name, last in zip(CLOCKS, kept.clocks, strict=True)), (now, kept)
        assert "Unrecognized" not in agent.log.read_text(errors="replace")
        eventually(lambda: other.statuses().get("moving") == "alive", TIMEOUT, "Serf to see it alive")


@pytest.mark.parametrize(("first", "second"), [(SERF, OURS), (OURS, SERF)])
def test_agent_that_left_rejoins_only_with_the_rejoin_flag(first, second, tmp_path):
    snapshot = tmp_path / "agent.snap"
    with agents(tmp_path) as cluster:
        agent = cluster.start(first, "moving", f"-snapshot={snapshot}")
        other = cluster.start(OURS, "other")
        # Join in this direction. Otherwise `other` would keep retrying its seed, and reconnect by itself.
        assert agent.run("join", other.host).returncode == 0
        eventually(lambda: len(agent.members()) == 2, TIMEOUT, "two members")
        eventually(
            lambda: b"other" in snapshot.read_bytes() or not agent.run("event", "x").stdout,
            TIMEOUT,
            "it in the file",
        )
        assert agent.run("leave").returncode == 0
        agent.wait(TIMEOUT)
        assert b"\nleave\n" in snapshot.read_bytes()
        agent = restart_as(cluster, second, agent, snapshot)
        assert set(agent.statuses()) == {"moving"}
        text = agent.log.read_text(errors="replace")
        assert not [said for said in ("rejoining the cluster", "Attempting re-join") if said in text]
        agent.signal(signal.SIGKILL)
        agent.wait(TIMEOUT)
        agent = restart_as(cluster, second, agent, snapshot, "-rejoin")
        eventually(lambda: other.statuses().get("moving") == "alive", TIMEOUT, "it to be back")


def test_serf_does_not_contact_a_member_that_our_snapshot_marks_as_failed(tmp_path):
    snapshot = tmp_path / "agent.snap"
    with agents(tmp_path) as cluster:
        agent = cluster.start(OURS, "moving", f"-snapshot={snapshot}", "-profile=local")
        other = cluster.start(OURS, "other", f"-join={agent.host}", "-profile=local")
        eventually(lambda: len(agent.members()) == 2, TIMEOUT, "two members")
        other.signal(signal.SIGKILL)
        eventually(lambda: b"# failed: other" in snapshot.read_bytes(), TIMEOUT, "the failure in the file")
        agent.signal(signal.SIGKILL)
        agent.wait(TIMEOUT)
        agent = restart_as(cluster, SERF, agent, snapshot)
        text = agent.log.read_text(errors="replace")
        assert "Unrecognized" not in text
        assert "Attempting re-join" not in text
