"""Records every node in simulated clusters. Recording must not affect the run, and every node must replay."""

import pytest
from msgspec.structs import replace

from gossip.cli.simulator.report import report
from gossip.recording.recorder import Recorder, record
from gossip.recording.state_codec import dump_state
from gossip.serf.node import SerfNode
from gossip.sim.run import ScenarioRun
from gossip.sim.swarm import swarm
from tests.unit.recording.harness import Recorded

WINDOW = 50
"""Inputs per window. It is small so that every node starts several windows."""


def run(seed: int) -> str:
    # Form the cluster by joining. A pre-formed cluster is set up without calling the recorded methods.
    outcome = ScenarioRun(replace(swarm(seed, most_nodes=6), start="join")).run()
    assert outcome.failure is None, report(outcome)
    return outcome.digest


@pytest.mark.parametrize("seed", [3, 11, 27])
def test_every_node_in_a_cluster_with_faults_replays_exactly(seed, monkeypatch):
    runs: list[Recorded] = []

    def recorded_node(*args: object, **kwargs: object) -> SerfNode:
        node_run = Recorded.__new__(Recorded)
        node_run.bare = SerfNode(*args, **kwargs)
        node_run.recorder = Recorder(node_run.bare, max_inputs=WINDOW)
        node_run.node = record(node_run.bare, node_run.recorder)
        runs.append(node_run)
        return node_run.node

    expected = run(seed)
    monkeypatch.setattr("gossip.sim.cluster.SerfNode", recorded_node)
    assert run(seed) == expected
    assert len(runs) >= 3
    assert sum(node_run.recorder.renewals for node_run in runs) >= len(runs)
    for node_run in runs:
        replay = node_run.check()
        assert [str(member) for member in replay.node.members()] == [str(m) for m in node_run.bare.members()]
        assert dump_state(replay.node) == dump_state(node_run.bare)
