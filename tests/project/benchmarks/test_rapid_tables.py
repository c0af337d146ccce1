"""The Rapid reproduction: what its experiments count, and how its tables present the results."""

import pytest

from benchmarks.papers.rapid import tables
from benchmarks.papers.rapid.__main__ import plan
from benchmarks.papers.rapid.experiment import (
    BALANCER,
    FAULT_AT,
    VICTIMS,
    Measurement,
    Run,
    perform,
    scenario_of,
)
from benchmarks.papers.rapid.views import Second, Views
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import Scenario, read_scenario

pytestmark = pytest.mark.system


def found(**figures):
    seconds = [Second(FAULT_AT + 1, 990, 1000, 3), Second(FAULT_AT + 2, 990, 990, 1)]
    plain = {
        "seconds": seconds,
        "first": 10.0,
        "last": 20.0,
        "removals": 10.0,
        "returns": 0.0,
        "wrong_removals": 0.0,
        "unique": 5,
        "member_events": 10,
        "swaps": [21.0],
        "undone": 0,
        "emptied": 0,
        "sent_mean": 600.0,
        "sent_p99": 6000.0,
        "sent_max": 8000.0,
    }
    return Measurement(**plain | figures)


def test_ten_crashes_cause_ten_removals_per_view_and_one_config_update():
    one = perform(Run(fault="crash", nodes=51, seed=0))
    assert one.removals == VICTIMS
    assert (one.returns, one.wrong_removals, one.undone, one.emptied) == (0.0, 0.0, 0, 0)
    assert len(one.swaps) == 1
    assert 0.0 < one.first < one.swaps[0] < one.last + 5.0
    assert one.seconds[-1].low == one.seconds[-1].high == 51 - VICTIMS
    assert one.member_events == VICTIMS


def test_equal_runs_have_equal_results():
    run = Run(fault="bootstrap", nodes=20, seed=3)
    assert perform(run) == perform(run)


def test_bootstrap_ends_when_all_members_report_the_full_size():
    one = perform(Run(fault="bootstrap", nodes=20, seed=1))
    assert one.seconds[-1].low == 20
    assert 2 <= one.unique <= 20
    assert one.removals == 0.0


@pytest.mark.parametrize("fault", ["crash", "ingress", "loss", "loss-in", "loss-out"])
def test_victims_are_backends_and_the_scenario_can_be_replayed_from_its_text(fault):
    scenario, backends, victims = scenario_of(Run(fault=fault, nodes=60, seed=4))
    assert len(victims) == VICTIMS
    assert set(victims) <= set(backends)
    assert BALANCER not in backends
    assert read_scenario(scenario.text()) == scenario


def test_tracked_sizes_match_the_member_lists():
    trial = ScenarioRun(Scenario(nodes=5, start="agreed"), checks=False)
    views = Views(trial.cluster, {"n4"}, since=2.0)
    trial.cluster.observers.append(views)
    trial.start()
    trial.advance(2.0)
    trial.cluster.crash(trial.cluster.hosts["n4"])
    trial.advance(20.0)
    views.check()
    assert views.seconds[0] == Second(1.0, 5, 5, 1)
    assert views.seconds[-1] == Second(20.0, 4, 4, 1)
    assert (views.removals, views.returns, views.wrong_removals) == (4, 0, 0)


def test_plan_has_no_duplicate_runs():
    runs = plan(3, 6, small=False)
    assert len(set(runs)) == len(runs)
    assert {run.nodes for run in plan(3, 6, small=True)} == {51}


def test_tables_show_our_results_next_to_the_papers():
    results = tables.group_results(
        [
            (Run(fault="crash", nodes=1000, seed=0), found()),
            (Run(fault="ingress", nodes=1000, seed=0), found(removals=30.0, returns=20.0, undone=1)),
            (Run(fault="bootstrap", nodes=1000, seed=0), found(unique=777)),
        ]
    )
    views = tables.views_table(results)
    assert "| 10 crash, N = 1000 | 1 | 10.0 | 0.0 | 0.00 | 990 to 1000 | 50 % | 50 % |" in views
    assert "never all 10 (Fig. 9)" in views
    assert "bootstrap" not in views
    assert "| 10 hear nothing for 20 s of each 40, N = 1000 | 10.0 | 1.0 | 1.0 | 0 |" in (
        tables.balancer_table(results)
    )
    assert "| the same, most |  | 8.00 | 8.04 |" in tables.crash_table(results)
    assert "| 777 | 901 |" in tables.bootstrap_table(results)
    assert [panel.title for panel in tables.panels(results)] == [
        "10 crash, N = 1000",
        "10 hear nothing for 20 s of each 40, N = 1000",
        "bootstrap, N = 1000",
    ]
