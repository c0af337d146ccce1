"""Draws the convergence times of a run as an SVG dot plot with a logarithmic time axis."""

from collections.abc import Iterator, Sequence
from html import escape
from math import inf, log10
from statistics import median

from benchmarks.comparison.figures import CONVERGENCE, FIGURES
from benchmarks.comparison.results import Results

WIDTH, TOP, BOTTOM = 860, 78, 52
LEFT, RIGHT = 290, 830
"""The horizontal extent of the time axis."""
ROW, GAP = 22, 10
SHORTEST, LONGEST = 0.0002, 60.0
"""The range of the time axis, in seconds. Other times are drawn at its ends."""
TICKS = (0.001, 0.01, 0.1, 1.0, 10.0)
OURS, PEER, GREY = "#0b63c4", "#c4610b", "#666"


def picture(results: Results) -> str:
    """Return the SVG document, with a row for each change and cluster size."""
    rows: list[str] = []
    y = TOP
    for name in CONVERGENCE:
        sizes = [agents for figure, agents in results.measured() if figure == name]
        if not sizes:
            continue
        rows.append(f'<path d="M16 {y} H{RIGHT}" stroke="#ddd"/>')
        rows.append(_text(16, y + 20, FIGURES[name].label, 'font-weight="bold"'))
        for agents in sizes:
            rows += _row(results, name, agents, y + 16)
            y += ROW
        y += GAP
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y + BOTTOM}" '
        'font-family="sans-serif" font-size="12">',
        f'<rect width="{WIDTH}" height="{y + BOTTOM}" fill="white"/>',
        *_heading(results.peer),
        *_axis(y),
        *rows,
        _text(16, y + 42, str(results.origin), f'fill="{GREY}" font-size="10"'),
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def _heading(peer: str) -> Iterator[str]:
    yield _text(16, 28, "Time until the last member knows", 'font-size="17" font-weight="bold"')
    yield _text(16, 48, "Dots and numbers are medians. A line ends at the worst case.", f'fill="{GREY}"')
    yield _text(LEFT - 16, TOP - 8, "members", f'fill="{GREY}" text-anchor="end"')
    for x, name, colour in ((RIGHT - 130, "gossip", OURS), (RIGHT - 50, peer, PEER)):
        yield f'<circle cx="{x}" cy="24" r="5" fill="{colour}"/>'
        yield _text(x + 10, 28, name, f'fill="{colour}" font-size="14"')


def _axis(bottom: int) -> Iterator[str]:
    for seconds in TICKS:
        yield f'<path d="M{_x(seconds):.1f} {TOP} V{bottom}" stroke="#ddd"/>'
        yield _text(_x(seconds), bottom + 16, _duration(seconds), f'fill="{GREY}" text-anchor="middle"')


def _row(results: Results, name: str, agents: int, y: int) -> Iterator[str]:
    """Draw both programs. The faster is labelled on its left, and the slower on its right."""
    yield _text(LEFT - 16, y + 4, f"{agents:,}", f'fill="{GREY}" text-anchor="end"')
    found = [(results.of("ours", name, agents), OURS), (results.of(results.peer, name, agents), PEER)]
    (faster, colour), *others = sorted((each for each in found if each[0]), key=lambda each: median(each[0]))
    yield from _mark(faster, colour, y - 2)
    yield _text(
        _x(median(faster)) - 9, y + 3, _duration(median(faster)), f'fill="{colour}" text-anchor="end"'
    )
    for slower, colour in others:
        yield from _mark(slower, colour, y + 2)
        x = min(_x(max(*faster, *slower)) + 9, WIDTH - 40)
        yield _text(x, y + 6, _duration(median(slower)), f'fill="{colour}"')


def _mark(times: Sequence[float], colour: str, y: int) -> Iterator[str]:
    x = _x(median(times))
    yield f'<path d="M{x:.1f} {y} H{_x(max(times)):.1f} v3 v-6" stroke="{colour}" fill="none"/>'
    yield f'<circle cx="{x:.1f}" cy="{y}" r="4.5" fill="{colour}"/>'


def _x(seconds: float) -> float:
    decades = log10(min(max(seconds, SHORTEST), LONGEST) / SHORTEST)
    return LEFT + (RIGHT - LEFT) * decades / log10(LONGEST / SHORTEST)


def _duration(seconds: float) -> str:
    if seconds == inf:
        return "never"
    if seconds >= 1:
        return f"{seconds:.2g} s"
    return f"{seconds * 1000:.2g} ms" if seconds < 0.01 else f"{seconds * 1000:.0f} ms"


def _text(x: float, y: float, text: str, attributes: str) -> str:
    return f'<text x="{x:.1f}" y="{y}" {attributes}>{escape(text)}</text>'
