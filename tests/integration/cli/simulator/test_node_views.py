"""Recording the nodes' views during a run, and drawing them as a text timeline and an SVG image."""

from xml.etree import ElementTree

import pytest

from gossip.cli.simulator.node_views import Accuracy, Belief, Beliefs
from gossip.cli.simulator.svg import picture
from gossip.cli.simulator.timeline import ACCURACY_KEYS, rows_of, timeline
from gossip.sim.run import ScenarioRun
from gossip.sim.scenario import read_scenario

CRASH = """
nodes = 4
profile = "local"
start = "agreed"
duration = 40

[[acts]]
do = "crash"
node = "n1"
at = 5
"""
PARTITION = CRASH.replace('"crash"\nnode = "n1"', '"partition"\none = ["n1"]\nfor = 30')


def watched(text, about=""):
    beliefs = Beliefs(about)
    trial = ScenarioRun(read_scenario(text))
    trial.cluster.observers.append(beliefs)
    outcome = trial.run()
    assert outcome.failure is None
    return beliefs, outcome.ended


def values(changes):
    return [value for _, value in changes]


def test_a_node_is_behind_until_it_notices_a_crash():
    beliefs, _ = watched(CRASH)
    assert values(beliefs.accuracy["n0"])[-2:] == [Accuracy.BEHIND, Accuracy.RIGHT]
    assert beliefs.accuracy["n0"][-2][0] == 5.0
    assert values(beliefs.accuracy["n1"])[-1] == Accuracy.DOWN


def test_belief_about_the_selected_member_is_recorded():
    beliefs, _ = watched(CRASH, about="n1")
    assert values(beliefs.about["n0"]) == [Belief.UNKNOWN, Belief.ALIVE, Belief.SUSPECT, Belief.FAILED]
    assert values(beliefs.about["n1"]) == [Belief.UNKNOWN, Belief.ALIVE, -1]


def test_a_partition_makes_both_sides_wrong_until_it_ends():
    beliefs, _ = watched(PARTITION)
    for name in ("n0", "n1"):
        assert Accuracy.WRONG in values(beliefs.accuracy[name])
        assert values(beliefs.accuracy[name])[-1] == Accuracy.RIGHT


def test_notes_record_commands_and_faults():
    beliefs, _ = watched(CRASH)
    assert (5.0, "n1 crashes") in beliefs.notes


def test_cell_shows_the_most_serious_value_in_its_time_slice():
    changes = {"n0": [(0.0, 1), (2.0, 4), (2.1, 1), (9.0, 0)]}
    cells = timeline(changes, ACCURACY_KEYS, 10.0, 5)["n0"]
    assert "".join(cell.letter for cell in cells) == "·X·· "


def test_node_is_shown_as_down_before_its_first_change():
    cells = timeline({"n0": [(5.0, 1)]}, ACCURACY_KEYS, 10.0, 4)["n0"]
    assert "".join(cell.letter for cell in cells) == "  ··"


def test_rows_are_sorted_by_node_number():
    beliefs = Beliefs()
    beliefs.accuracy = {"n10": [], "n2": [], "n1": []}
    assert list(rows_of(beliefs, "")[0]) == ["n1", "n2", "n10"]


@pytest.mark.parametrize("about", ["", "n1"])
def test_svg_is_well_formed_and_has_a_row_per_node(about):
    beliefs, ended = watched(CRASH, about)
    changes, keys = rows_of(beliefs, about)
    svg = ElementTree.fromstring(picture("a <title> & more", changes, keys, beliefs.notes, ended))
    texts = [element.text for element in svg.iter("{http://www.w3.org/2000/svg}text")]
    assert {"n0", "n1", "n2", "n3", "a <title> & more"} <= set(texts)
    widths = [float(e.get("width")) for e in svg.iter("{http://www.w3.org/2000/svg}rect")]
    assert min(widths) >= 0
