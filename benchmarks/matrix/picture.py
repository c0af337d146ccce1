"""Draws the matrix as SVG: a row for each fault and scope, and a column for each duration and version.

Each cell has a bar for each contender, on one scale for the whole picture.
"""

from collections.abc import Iterator, Sequence
from html import escape
from itertools import product

from benchmarks.matrix.cells import Cell, Fault, Scope
from benchmarks.matrix.results import Contender, Losses, Result
from benchmarks.matrix.verdict import Verdict, judge

FAULTS = {
    Fault.CUT: "Link cut",
    Fault.LOSS: "Packet loss",
    Fault.PAUSE: "Pause",
    Fault.STALL: "Stall",
    Fault.KILL: "Kill",
    Fault.DEAD_AGENT: "Dead agent",
    Fault.ERRORS: "Errors",
    Fault.BURST: "Burst",
    Fault.OVERLOAD: "Overload",
    Fault.SLOW: "Slow",
    Fault.VANISH: "Vanished",
}
SCOPES = {Scope.ONE: "one host", Scope.ALL: "all hosts"}
CONTENDERS = {
    Contender.OURS: ("gossip-lb", "#0b63c4"),
    Contender.PLAIN: ("plain HAProxy", "#c4610b"),
    Contender.RELEASE: (f"gossip-lb {Contender.RELEASE}", "#777"),
}
MARGIN, LABELS, COLUMN, TOP, LINE, PADDING = 16, 146, 118, 94, 12, 4
NUMBER, BAR = 36, 74
"""The widths of a cell's numbers, and of a bar for 100%."""
MIN_WIDTH = 870
GREY, BLACK, RULE, RED = "#666", "#000", "#ddd", "#ffd9d9"


def picture(results: Sequence[Result], contenders: Sequence[Contender]) -> str:
    """Return the SVG document with the losses of `contenders`. `results` must not be empty."""
    shown = [contender for contender in CONTENDERS if contender in contenders]
    columns = sorted({_column(result.cell) for result in results})
    width = max(MIN_WIDTH, LABELS + len(columns) * COLUMN + MARGIN)
    height = max(2, len(shown)) * LINE + 2 * PADDING  # a label has up to two lines
    shapes = list(_heading(shown, columns))
    y = TOP
    for fault, title in FAULTS.items():
        of_fault = [result for result in results if result.cell.fault is fault]
        if of_fault:
            shapes.append(f'<path d="M{MARGIN} {y} H{width - MARGIN}" stroke="{GREY}"/>')
            shapes.append(_text(MARGIN, y + 15, title, is_bold=True))
        variants = sorted({result.cell.variant for result in of_fault})
        for scope, variant in product(SCOPES, variants):
            row = [
                result for result in of_fault if (result.cell.scope, result.cell.variant) == (scope, variant)
            ]
            if not row:
                continue
            shapes.append(_text(LABELS - 4, y + 15, SCOPES[scope], GREY, "end"))
            if variant:
                shapes.append(_text(LABELS - 4, y + 15 + LINE, variant.removeprefix("-"), GREY, "end"))
            for result in row:
                x = LABELS + columns.index(_column(result.cell)) * COLUMN
                shapes += _cell(result, shown, x, y, height)
            y += height
            shapes.append(f'<path d="M{LABELS - 52} {y} H{width - MARGIN}" stroke="{RULE}"/>')
    y += 4
    for line in _notes(results):
        y += 15
        shapes.append(_text(MARGIN, y, line, GREY))
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {y + 12}" '
        'font-family="sans-serif" font-size="11">',
        f'<rect width="{width}" height="{y + 12}" fill="white"/>',
        *shapes,
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def format_percent(losses: Losses) -> str:
    """Format a loss in percent. Only a contender that has lost nothing gets "0"."""
    return f"{max(losses.percent, 0.1):.1f}" if losses.lost else "0"


def _column(cell: Cell) -> tuple[str, bool, int]:
    return cell.haproxy, cell.has_http_check, cell.seconds


def _heading(shown: list[Contender], columns: list[tuple[str, bool, int]]) -> Iterator[str]:
    yield _text(MARGIN, 22, "Lost requests in percent, by fault and its duration", is_bold=True)
    for index, contender in enumerate(shown):
        label, colour = CONTENDERS[contender]
        x = MARGIN + index * COLUMN
        yield _rectangle(x, 33, 14, 8, colour)
        yield _text(x + 19, 41, label, colour)
    previous_title = ""
    for index, (haproxy, has_http_check, seconds) in enumerate(columns):
        x = LABELS + index * COLUMN + NUMBER
        title = f"{haproxy}, HTTP check" if has_http_check else f"HAProxy {haproxy}"
        if title != previous_title:
            yield _text(x - 24, TOP - 24, title, is_bold=True)
        previous_title = title
        yield _text(x - 4, TOP - 7, f"{seconds} s", BLACK, "end")


def _cell(result: Result, shown: list[Contender], x: int, y: int, height: int) -> Iterator[str]:
    if judge(result) is Verdict.WORSE:
        yield _rectangle(x, y + 1, COLUMN - 2, height - 2, RED)
    if len(result.runs) > 1:
        yield _text(x + 2, y + PADDING + LINE - 2, "*", GREY)
    for index, contender in enumerate(shown):
        losses = result.losses(contender)
        if losses is None:
            continue
        _, colour = CONTENDERS[contender]
        baseline = y + PADDING + (index + 1) * LINE - 2
        yield _text(x + NUMBER - 4, baseline, format_percent(losses), colour, "end")
        if losses.lost:
            length = max(1.0, BAR * losses.percent / 100)
            yield _rectangle(x + NUMBER, baseline - 8, length, 8, colour)


def _notes(results: Sequence[Result]) -> Iterator[str]:
    worse = sum(judge(result) is Verdict.WORSE for result in results)
    yield (
        f"Red ({worse} of {len(results)} cells): gossip-lb is worse than its release {Contender.RELEASE},"
        " beyond the noise between two sites of that release."
    )
    yield '"wait" means wait_for_server. With a slow host, gossip-lb has eject = true.'
    yield "A star marks the sum of several runs. A run counts requests before, during and after its fault."
    settings = sorted({line for result in results for line in result.settings})
    if settings:
        yield f"gossip-lb has these settings: {', '.join(settings)}"
    yield from sorted({result.origin.partition(", load")[0] for result in results})


def _rectangle(x: int, y: int, width: float, height: int, colour: str) -> str:
    return f'<rect x="{x}" y="{y}" width="{width:.1f}" height="{height}" fill="{colour}"/>'


def _text(
    x: int, y: int, text: str, colour: str = BLACK, anchor: str = "start", is_bold: bool = False
) -> str:
    weight = ' font-weight="bold"' if is_bold else ""
    return f'<text x="{x}" y="{y}" fill="{colour}" text-anchor="{anchor}"{weight}>{escape(text)}</text>'
