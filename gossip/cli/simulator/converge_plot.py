"""Draws the results of ``sim converge`` as an SVG plot of time against cluster size.

Each event has its own panel, because its times may be milliseconds or seconds. The plot has an opaque
background, so that it is readable on light and dark pages.
"""

from collections.abc import Iterator, Sequence
from html import escape
from math import floor, inf, log, log10
from typing import NamedTuple

from gossip.cli.simulator.converge_summary import MODEL_NOTE, SERF_MODEL, Summary, time_text
from gossip.sim.experiment import Event

CELL_WIDTH, CELL_HEIGHT, COLUMNS = 330, 235, 3
WIDTH, HEIGHT = 250, 140
"""The size of the area between a panel's axes."""
TICKS = 4
MIN_LABEL_GAP = 30
RED = "#c00"
TITLES = {
    Event.JOIN: "Join",
    Event.TAGS: "Tag change",
    Event.LEAVE: "Graceful leave",
    Event.CRASH: "Crashed process",
    Event.VANISH: "Vanished host",
}
LINES = {
    "all_worst": ("all members know, worst", 'stroke="#888" stroke-dasharray="2 3"'),
    "half_median": ("half of the members know, median", 'stroke="#2a9d6f" stroke-dasharray="7 3"'),
    "all_median": ("all members know, median", 'stroke="#0b63c4"'),
    "swap_median": ("haproxy.cfg is swapped, median", 'stroke="#c4610b"'),
}
"""The label and the style of each field of `Summary` that is drawn."""
BASELINE_LABELS = {"all_median": "all know, median", "swap_median": "swap, median"}
BASELINE_STYLE = 'stroke="#222" stroke-dasharray="11 3 2 3"'


class _Line(NamedTuple):
    """One field of `summaries`, which is drawn in every panel."""

    summaries: Sequence[Summary]
    field: str
    label: str
    style: str
    is_baseline: bool = False


def plot(caption: str, summaries: Sequence[Summary], baseline: Sequence[Summary] = ()) -> str:
    """Return the SVG document. `summaries` must be sorted by size, and must not be empty.

    `baseline` is empty, or has the Serf model's result for each of `summaries`.
    """
    drawn = _lines(summaries, baseline)
    cells = [_panel(event, summaries, baseline, drawn) for event in Event]
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {COLUMNS * CELL_WIDTH + 10} '
        f'{2 * CELL_HEIGHT + 30}" font-family="sans-serif" font-size="11" stroke-width="1.6">',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="16" y="24" font-size="14">{escape(caption)}</text>',
    ]
    for index, shapes in enumerate([*cells, _legend(summaries, baseline, drawn)]):
        row, column = divmod(index, COLUMNS)
        lines += [f'<g transform="translate({column * CELL_WIDTH + 66} {row * CELL_HEIGHT + 80})">', *shapes]
        lines.append("</g>")
    if baseline:
        lines.append(_text(16, 39, MODEL_NOTE, "start"))
    return "\n".join([*lines, "</svg>\n"])


def _lines(summaries: Sequence[Summary], baseline: Sequence[Summary]) -> list[_Line]:
    lines = []
    for field, (label, style) in LINES.items():
        # A comparison has too many lines to tell the swap by its colour.
        width = ' stroke-width="3.2"' if baseline and field == "swap_median" else ""
        lines.append(_Line(summaries, field, label, style + width))
        if baseline and field in BASELINE_LABELS:
            name = f"{SERF_MODEL}: {BASELINE_LABELS[field]}"
            lines.append(_Line(baseline, field, name, BASELINE_STYLE + width, is_baseline=True))
    return lines


def _panel(
    event: Event, summaries: Sequence[Summary], baseline: Sequence[Summary], lines: Sequence[_Line]
) -> Iterator[str]:
    """Draw the results of one event."""
    yield f'<text y="-24" font-size="13" font-weight="bold">{TITLES[event]}</text>'
    times = [
        {x: getattr(each, line.field) for x, each in _by_x(event, line.summaries).items()} for line in lines
    ]
    finite = [time for points in times for time in points.values() if time not in (None, inf)]
    step = _tick_step(max(finite, default=1.0))
    for tick in range(TICKS + 1):
        y = HEIGHT * (1 - tick / TICKS)
        yield f'<path d="M0 {y} h{WIDTH}" stroke="#e4e4e4" stroke-width="1"/>'
        yield _text(-8, y + 4, time_text(tick * step) if tick else "0", "end")
    yield from _size_labels(_by_x(event, summaries))
    for line, points in zip(lines, times, strict=True):
        path, command = "", "M"
        for x, time in points.items():
            if time in (None, inf):
                command = "M"  # leave a gap
                continue
            y = HEIGHT * (1 - time / step / TICKS)
            path, command = f"{path}{command}{x:.1f} {y:.1f}", "L"
            yield _marker(x, y, line)
        yield f'<path d="{path}" fill="none" {line.style}/>'
    for x, summary in _by_x(event, baseline).items():
        if summary.timed_out:
            yield _text(x, 12, f"({summary.timed_out}/{summary.samples})", colour=RED)


def _by_x(event: Event, summaries: Sequence[Summary]) -> dict[float, Summary]:
    """Return the summaries of `event` by their position on the logarithmic axis of the sizes."""
    if not summaries:
        return {}
    smallest = summaries[0].members
    span = log(summaries[-1].members / smallest)
    chosen = [each for each in summaries if each.event is event]
    return {WIDTH * log(each.members / smallest) / span if span else WIDTH / 2: each for each in chosen}


def _marker(x: float, y: float, line: _Line) -> str:
    if line.is_baseline:
        square = f'x="{x - 3:.1f}" y="{y - 3:.1f}" width="6" height="6" fill="white"'
        return f'<rect {square} {line.style} style="stroke-dasharray:none"/>'
    return f'<circle cx="{x:.1f}" cy="{y:.1f}" r="2" fill="none" {line.style}/>'


def _size_labels(at: dict[float, Summary]) -> Iterator[str]:
    labelled = -inf
    for x, summary in at.items():
        if x - labelled >= MIN_LABEL_GAP:
            labelled = x
            yield _text(x, HEIGHT + 17, str(summary.members))
        if summary.timed_out:
            yield _text(x, -8, f"{summary.timed_out}/{summary.samples}", colour=RED)
    yield _text(WIDTH / 2, HEIGHT + 33, "members")


def _legend(
    summaries: Sequence[Summary], baseline: Sequence[Summary], lines: Sequence[_Line]
) -> Iterator[str]:
    y = 10
    for line in lines:
        if getattr(summaries[0], line.field) is None:
            continue
        yield f'<path d="M0 {y} h28" {line.style}/>' + _text(36, y + 4, line.label, "start")
        if line.is_baseline:
            yield _marker(0, y, line)
        y += 22
    if any(each.timed_out for each in summaries):
        yield _text(0, y + 4, "n/m: n of m samples timed out", "start", RED)
        y += 16
    if any(each.timed_out for each in baseline):
        yield _text(0, y + 4, f"(n/m): {SERF_MODEL}, n of m timed out", "start", RED)


def _tick_step(longest: float) -> float:
    """Return a round number of seconds, at least 1 ms, of which `TICKS` cover `longest`."""
    least = max(0.001, longest / TICKS)
    decade = 10.0 ** floor(log10(least))
    return next(decade * factor for factor in (1, 2, 3, 5, 10) if decade * factor >= least)


def _text(x: float, y: float, text: str, anchor: str = "middle", colour: str = "#333") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" fill="{colour}">{text}</text>'
