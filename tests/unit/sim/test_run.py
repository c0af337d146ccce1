"""Complete scenario runs: their phases, outcomes, generated scenarios and determinism."""

import pytest

from gossip.cli.simulator.report import report
from gossip.serf.members import MemberStatus
from gossip.sim.observer import Observer
from gossip.sim.run import LIVENESS, NO_EXCEPTION, ScenarioRun
from gossip.sim.scenario import read_scenario
from gossip.sim.swarm import swarm
from tests.unit.sim.harness import printed

SWARM = [*range(12), *(pytest.param(seed, marks=pytest.mark.system) for seed in range(12, 100))]
"""The seeds that the tests try, on small clusters. `gossip sim swarm` tries more and larger ones."""


def run(text, **options):
    return ScenarioRun(read_scenario(text), **options)


def test_nodes_converge_after_a_crash():
    outcome = run('profile = "local"\n[[acts]]\ndo = "crash"\nnode = "n3"\nat = 59').run()
    assert outcome.failure is None
    assert 0 < outcome.settled_after < 60


def test_host_outside_the_core_is_killed_and_marked_failed():
    trial = run('nodes = 4\nprofile = "local"\ncore = ["n0", "n1", "n3"]\nduration = 10')
    outcome = trial.run()
    assert outcome.failure is None
    assert trial.cluster.hosts["n2"].node is None
    assert trial.cluster.hosts["n0"].node.member("n2").status is MemberStatus.FAILED


def test_stopped_core_host_is_restarted():
    trial = run('nodes = 4\nduration = 30\ncore = ["n0..n3"]\n[[acts]]\ndo = "leave"\nnode = "n2"\nat = 5')
    assert trial.run().failure is None
    assert trial.cluster.hosts["n2"].life == 2


def test_convergence_failure_lists_the_wrong_views():
    text = 'nodes = 3\nduration = 20\nsettle = 0\n[[acts]]\ndo = "partition"\none = ["n2"]\nat = 0'
    outcome = run(text).run()
    assert outcome.failure.rule == LIVENESS
    assert outcome.failure.detail.startswith("0 s after the last fault n")
    assert "n0 has never heard of n2, up since 0." in outcome.failure.detail
    printed_report = report(outcome)
    assert f"seed 0, trace {outcome.digest}" in printed_report
    assert read_scenario(text).text() in printed_report
    assert "all faults end" in printed_report


def test_exception_in_protocol_code_is_reported_as_a_failure():
    trial = run("nodes = 3", checks=False)

    class Sabotage(Observer):
        def ticked(self, now):
            if now == 5.0:
                del trial.cluster.hosts["n1"].node.swim.deadlines

    trial.cluster.observers.append(Sabotage())
    outcome = trial.run()
    assert outcome.failure.rule == NO_EXCEPTION
    assert "AttributeError" in outcome.failure.detail


def test_checkers_do_not_change_the_trace():
    scenario = swarm(11, most_nodes=6)
    assert ScenarioRun(scenario, checks=False).run().digest == ScenarioRun(scenario).run().digest


@pytest.mark.parametrize("seed", SWARM)
def test_generated_scenario_passes(seed):
    outcome = ScenarioRun(swarm(seed, most_nodes=16)).run()
    assert outcome.failure is None, report(outcome)


@pytest.mark.parametrize("seed", [0, 9])
def test_wire_encoding_does_not_change_the_trace(seed):
    scenario = swarm(seed, most_nodes=8)
    assert "bandwidth" not in scenario.text()  # size limits behave differently with wire encoding
    assert "max_bytes" not in scenario.text()
    assert ScenarioRun(scenario, wire=True).run().digest == ScenarioRun(scenario).run().digest


@pytest.mark.system
def test_trace_does_not_depend_on_pythonhashseed_or_the_process():
    script = (
        "from gossip.sim.swarm import swarm\nfrom gossip.sim.run import ScenarioRun\n"
        "print([ScenarioRun(swarm(seed, most_nodes=12)).run().digest for seed in (3, 5, 8, 13)])"
    )
    assert printed(script, hash_seed=1) == printed(script, hash_seed=2)
