"""Draws our results and a paper's as SVG plots with error bars.

This needs matplotlib (dependency group `bench`). Only this module imports it, and only when it draws, so the
tables work without it. The same data always gives the same file, because the output contains no date and no
random identifiers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

from benchmarks.papers.confidence import Estimate

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from matplotlib.axes import Axes

PANEL_INCHES = (4.8, 3.4)


class Series(msgspec.Struct, frozen=True):
    """One data series. Our results have error bars. A paper's values have none, and are drawn as crosses."""

    name: str
    xs: Sequence[float]
    ys: Sequence[float | Estimate]
    is_paper: bool = False
    marks: bool = True  # draw a marker at each point
    line: bool = True  # connect the points


class Panel(msgspec.Struct, frozen=True, kw_only=True):
    """One plot, with its axes and series."""

    title: str
    x: str
    y: str
    series: Sequence[Series]
    x_scale: Literal["linear", "log"] = "linear"
    y_scale: Literal["linear", "log", "symlog"] = "linear"


def is_available() -> bool:
    """Return whether matplotlib is installed."""
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        return False
    return True


def draw(path: Path, panels: Sequence[Panel], columns: int = 2) -> None:
    """Write `panels` to the SVG file `path`, with `columns` panels per row.

    Raises:
        OSError: the file cannot be written.
        ImportError: matplotlib is not installed.
    """
    import matplotlib as mpl
    from matplotlib.figure import Figure

    rows = -(-len(panels) // columns)
    width, height = PANEL_INCHES
    with mpl.rc_context({"svg.hashsalt": "gossip", "svg.fonttype": "none", "font.size": 8}):
        figure = Figure(figsize=(width * columns, height * rows), layout="constrained")
        for number, panel in enumerate(panels):
            _fill(figure.add_subplot(rows, columns, number + 1), panel)
        figure.savefig(path, format="svg", metadata={"Date": None})


def _fill(axes: Axes, panel: Panel) -> None:
    for series in panel.series:
        estimates = [y if isinstance(y, Estimate) else Estimate(y, y, y) for y in series.ys]
        ys = [each.value for each in estimates]
        if series.is_paper:
            axes.plot(series.xs, ys, "x", label=series.name)
            continue
        style = ("o" if series.marks else "") + ("-" if series.line else "")
        below = [max(0.0, each.value - each.low) for each in estimates]
        above = [max(0.0, each.high - each.value) for each in estimates]
        axes.errorbar(
            series.xs, ys, yerr=(below, above), fmt=style, markersize=3, capsize=2, label=series.name
        )
    axes.set(title=panel.title, xlabel=panel.x, ylabel=panel.y, xscale=panel.x_scale, yscale=panel.y_scale)
    if panel.y_scale != "log":
        axes.set_ylim(0, 1.1 * axes.get_ylim()[1])
    axes.grid(visible=True, alpha=0.3)
    axes.legend()
