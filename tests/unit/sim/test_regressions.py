"""Replays the scenario and seed of every bug that the simulator has found."""

from pathlib import Path

import pytest

from gossip.cli.simulator.report import report
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import read_scenario

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.toml"))


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_regression_scenario_passes(path):
    outcome = ScenarioRun(read_scenario(path.read_text(), path.name)).run()
    assert outcome.failure is None, report(outcome)


def test_regression_scenarios_are_found():
    assert SCENARIOS
