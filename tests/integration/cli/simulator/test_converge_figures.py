"""Each figure of ``sim converge`` has a known value, for samples in which all figures differ."""

from math import inf
from xml.etree.ElementTree import fromstring

import pytest

from gossip.cli.simulator.converge_plot import HEIGHT, WIDTH, plot
from gossip.cli.simulator.converge_summary import as_json, caption, summarise, table, time_text
from gossip.sim.experiment import Event, Sample, Setup

SAMPLES = [
    sample
    for event in Event
    for sample in (
        Sample(event, half=0.1, all=0.5, false_failures=1, traffic=100, swap=1.0, swaps=2),
        Sample(event, half=1.9, all=4.0, false_failures=4, traffic=900, swap=9.0, swaps=6),
        Sample(event, half=0.3, all=1.0, false_failures=2, traffic=200, swap=2.0, swaps=3),
        Sample(event, half=0.5, all=2.0, false_failures=0, traffic=301.4, swap=4.0, swaps=1),
    )
]
SLOWER = [each._replace(all=2 * each.all, swap=4 * each.swap) for each in SAMPLES]


def test_json_has_medians_maxima_and_totals():
    assert as_json(next(summarise(8, SAMPLES))) == {
        "members": 8,
        "event": "join",
        "samples": 4,
        "timed_out": 0,
        "half_median": 0.4,
        "all_median": 1.5,
        "all_worst": 4.0,
        "false_failures": 7,
        "udp_bytes_per_second": 251,
        "swap_median": 3.0,
        "swap_worst": 9.0,
        "swaps": 12,
    }


def test_table_has_each_figure_under_its_title():
    assert table([next(summarise(8, SAMPLES))]).splitlines()[:2] == [
        "members  event  half    all    worst  swap  swaps  timed out  false failures  UDP B/s",
        "8        join   400 ms  1.5 s  4 s    3 s   12     0 of 4     7               251",
    ]


def test_table_has_the_serf_model_below_each_of_our_rows():
    lines = table([*summarise(8, SAMPLES)], [*summarise(8, SLOWER)]).splitlines()
    assert lines[:4] == [
        "agent       members  event   half    all    worst  swap  swaps  timed out  false failures  UDP B/s",
        "gossip      8        join    400 ms  1.5 s  4 s    3 s   12     0 of 4     7               251",
        "Serf model  8        join    400 ms  3 s    8 s    12 s  12     0 of 4     7               251",
        "gossip      8        tags    400 ms  1.5 s  4 s    3 s   12     0 of 4     7               251",
    ]


def test_caption_has_percent_and_milliseconds():
    setup = Setup("wan", loss=0.05, latency=0.02, seed=7)
    assert caption(setup, 3) == "Simulated: profile wan, loss 5%, latency 20 ms, seed 7, runs per size: 3"


@pytest.mark.parametrize(
    ("seconds", "text"), [(0.00024, "0.2 ms"), (0.998, "998 ms"), (0.9999, "1 s"), (12.34, "12.3 s")]
)
def test_time_is_rounded_in_its_unit(seconds, text):
    assert time_text(seconds) == text


def test_points_of_the_plot_match_its_axes():
    summaries = [each for size in (4, 16, 64) for each in summarise(size, SAMPLES)]
    panel = fromstring(plot("", summaries)).find("{*}g")
    ticks = sorted(panel.findall("{*}text[@text-anchor='end']"), key=lambda tick: float(tick.get("y")))
    assert [tick.text for tick in ticks] == ["4 s", "3 s", "2 s", "1 s", "0"]
    points = panel.findall("{*}circle")
    assert [float(point.get("cx")) for point in points] == [0, WIDTH / 2, WIDTH] * 4
    seconds = [4 - 4 * float(point.get("cy")) / HEIGHT for point in points[::3]]
    assert seconds == pytest.approx([4.0, 0.4, 1.5, 3.0])
    lines = panel.findall("{*}path[@fill='none']")
    corners = [corner for line in lines for corner in line.get("d").removeprefix("M").split("L")]
    assert corners == [f"{point.get('cx')} {point.get('cy')}" for point in points]


def cells(samples):
    """Return the cells of a plot without the Serf model: the panels, and then the legend."""
    return fromstring(plot("", [*summarise(8, samples)])).findall("{*}g")


def comparison(serf_samples):
    """Return the cells of a plot with the Serf model: the panels, and then the legend."""
    return fromstring(plot("", [*summarise(8, SAMPLES)], [*summarise(8, serf_samples)])).findall("{*}g")


def test_serf_model_has_squares_on_an_axis_that_covers_them():
    panel = comparison(SLOWER)[0]
    assert panel.findall("{*}text[@text-anchor='end']")[-1].text == "12 s"
    centres = [float(each.get("y")) + float(each.get("height")) / 2 for each in panel.findall("{*}rect")]
    assert [12 - 12 * y / HEIGHT for y in centres] == pytest.approx([3.0, 12.0])


def test_lines_of_a_comparison_differ_without_their_colours():
    lines = comparison(SLOWER)[-1].findall("{*}path")
    shapes = {(line.get("stroke-dasharray"), line.get("stroke-width")) for line in lines}
    assert len(shapes) == len(lines) == 6


def test_plot_shows_the_timeouts_of_the_serf_model_apart_from_ours():
    panel, *_, legend = comparison([each._replace(all=inf) for each in SAMPLES])
    counts = [(text.text, text.get("fill")) for text in panel.findall("{*}text") if "/" in text.text]
    assert counts == [("(4/4)", "#c00")]
    assert not any("/" in text.text for text in comparison(SLOWER)[0].findall("{*}text"))
    notes = [text.text for text in legend.findall("{*}text") if "timed out" in text.text]
    assert notes == ["(n/m): Serf model, n of m timed out"]


def test_only_a_comparison_has_wide_lines_and_they_are_the_swaps():
    def wide_labels(legend):
        pairs = zip(legend.findall("{*}path"), legend.findall("{*}text"), strict=True)
        return [label.text for line, label in pairs if line.get("stroke-width")]

    assert wide_labels(cells(SAMPLES)[-1]) == []
    assert wide_labels(comparison(SLOWER)[-1]) == [
        "haproxy.cfg is swapped, median",
        "Serf model: swap, median",
    ]


def test_each_panel_has_its_title_and_a_single_size_in_the_middle():
    *panels, _ = cells(SAMPLES)
    titles = [panel.find("{*}text").text for panel in panels]
    assert titles == ["Join", "Tag change", "Graceful leave", "Crashed process", "Vanished host"]
    assert {float(point.get("cx")) for point in panels[0].findall("{*}circle")} == {WIDTH / 2}


def test_legend_omits_the_swap_without_a_load_balancer():
    legend = cells([each._replace(swap=None, swaps=None) for each in SAMPLES])[-1]
    assert [text.text for text in legend.findall("{*}text")] == [
        "all members know, worst",
        "half of the members know, median",
        "all members know, median",
    ]


def test_legend_has_one_row_per_entry_and_squares_for_the_serf_model():
    timed_out = [*summarise(8, [each._replace(all=inf) for each in SAMPLES])]
    legend = fromstring(plot("", timed_out, timed_out)).findall("{*}g")[-1]
    rows = [float(text.get("y")) for text in legend.findall("{*}text")]
    assert rows == [14, 36, 58, 80, 102, 124, 146, 162]
    assert [float(square.get("y")) for square in legend.findall("{*}rect")] == [73, 117]
    assert legend.findall("{*}circle") == []
