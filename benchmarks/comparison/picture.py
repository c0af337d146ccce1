"""Draws the main results as an SVG chart of ratios to Serf, on a logarithmic axis.

The rows are fixed, so a figure in which Serf is better appears like any other.
"""

from collections.abc import Container, Iterator
from html import escape
from math import log10
from statistics import median, mode

from benchmarks.comparison.figures import TABLES, Figure
from benchmarks.comparison.results import Results, Row

SHOWN = (
    *("join_swap", "leave_swap", "vanish_swap", "event_1", "event_10", "event_loss"),
    *("return_5", "return_20"),
    *("rest_cpu", "busy_cpu", "busy_bytes", "resident", "start", "crowd"),
)
WIDTH, MARGIN, TOP, ROW = 820, 16, 30, 19
OURS_COLUMN, PEER_COLUMN = 375, 445
PARITY, DECADE = 635, 70
"""The position of the ratio 1, and the width of a factor of ten."""
MAX_FACTOR = 100.0
"""Bars end at this factor, in both directions."""
BETTER, WORSE, GREY, BLACK = "#0b63c4", "#c4610b", "#666", "#000"


def picture(results: Results, shown: Container[str] = SHOWN) -> str:
    """Return the SVG document with the figures `shown`. `results` must have at least one row."""
    rows = {name: row for name, row in results.rows.items() if name in shown and row.ratio is not None}
    usual_size = mode(row.agents for row in results.rows.values())
    shapes = list(_heading())
    y = TOP
    for title, figures in TABLES.items():
        if rows.keys().isdisjoint(figures):
            continue
        shapes.append(f'<path d="M{MARGIN} {y} H{WIDTH - MARGIN}" stroke="#ddd"/>')
        y += ROW - 2
        shapes.append(f'<text x="{MARGIN}" y="{y}" font-weight="bold">{title}</text>')
        for name, figure in figures.items():
            if name in rows:
                y += ROW
                shapes += _row(figure, rows[name], usual_size, y)
        y += 9
    shapes.append(f'<path d="M{PARITY} {TOP} V{y}" stroke="{GREY}"/>')
    for line in _conditions(usual_size, results.origin):
        y += 16
        shapes.append(_text(MARGIN, y, line, GREY))
    height = y + 12
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" '
        'font-family="sans-serif" font-size="12">',
        f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        *shapes,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def _heading() -> Iterator[str]:
    y = TOP - 9
    yield _text(MARGIN, y, "Medians, and their ratio on a log scale", GREY)
    yield _text(OURS_COLUMN, y, "gossip", BETTER, "end")
    yield _text(PEER_COLUMN, y, "Serf", WORSE, "end")
    yield _text(PARITY - 8, y, "gossip is better", BETTER, "end")
    yield _text(PARITY + 8, y, "Serf is better", WORSE)


def _conditions(agents: int, origin: str) -> Iterator[str]:
    yield f"{agents} real agents on one machine, with the LAN profile and no encryption."
    yield "Serf runs a handler that renders the file and reloads HAProxy. Serf batches member events for 1 s."
    yield from origin.split("; ")


def _row(figure: Figure, row: Row, usual_size: int, y: int) -> Iterator[str]:
    assert row.ratio is not None
    label = figure.label if row.agents in (1, usual_size) else f"{row.agents} agents, {figure.label}"
    yield _text(MARGIN + 10, y, label)
    for x, values in ((OURS_COLUMN, row.ours), (PEER_COLUMN, row.peer)):
        yield _text(x, y, f"{figure.unit.text(median(values))} {figure.unit.name}", BLACK, "end")
    end = PARITY + DECADE * log10(min(max(row.ratio, 1 / MAX_FACTOR), MAX_FACTOR))
    if row.ratio < 1:
        yield _bar(end, PARITY, y, BETTER)
        yield _text(end - 5, y, f"{row.ratio:.2f}", BETTER, "end")
    else:
        yield _bar(PARITY, end, y, WORSE)
        yield _text(end + 5, y, f"{row.ratio:.3g}", WORSE)


def _bar(left: float, right: float, y: int, colour: str) -> str:
    return f'<rect x="{left:.1f}" y="{y - 10}" width="{right - left:.1f}" height="12" fill="{colour}"/>'


def _text(x: float, y: int, text: str, colour: str = BLACK, anchor: str = "start") -> str:
    return f'<text x="{x:.1f}" y="{y}" fill="{colour}" text-anchor="{anchor}">{escape(text)}</text>'
