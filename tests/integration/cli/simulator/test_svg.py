"""The positions in the SVG timeline of a run."""

from xml.etree.ElementTree import fromstring

from gossip.cli.simulator.node_views import Belief
from gossip.cli.simulator.svg import picture
from gossip.cli.simulator.timeline import BELIEF_KEYS


def test_bars_and_marks_are_at_their_times_on_the_axis():
    changes = {"n1": [(0.0, Belief.ALIVE), (6.0, Belief.FAILED)]}
    drawn = fromstring(picture("run", changes, BELIEF_KEYS, [(4.0, "crash")], ended=20.0))
    axis = {label.text: float(label.get("x")) for label in drawn.findall("{*}text")}
    bars = [(float(bar.get("x")), float(bar.get("width"))) for bar in drawn.findall("{*}rect[{*}title]")]
    assert [(x, x + width) for x, width in bars] == [(axis["0 s"], axis["6 s"]), (axis["6 s"], axis["20 s"])]
    assert drawn.find("{*}path[{*}title]").get("d").startswith(f"M{axis['4 s']:.2f} ")
