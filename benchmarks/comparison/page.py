"""Formats results as Markdown, and rewrites the section of docs/results.md between two marker comments."""

import textwrap
from pathlib import Path
from statistics import median

from benchmarks.comparison.figures import NEVER, TABLES, Figure
from benchmarks.comparison.results import ROOT, Results, Row
from benchmarks.papers.table import markdown

LINE = 120
PAGE = ROOT / "docs" / "results.md"
PICTURE = ROOT / "docs" / "results" / "convergence.svg"
BEGIN, END = "<!-- `make bench` writes from here -->\n", "<!-- to here -->\n"


def write(results: Results, page: Path = PAGE) -> None:
    """Replace the generated section of `page`.

    Raises:
        ValueError: the page has no such section.
    """
    before, begin, rest = page.read_text().partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise ValueError(f"{page} has no section that begins with {BEGIN.strip()}")
    caption = f"`make bench`, {results.origin}."
    caption = textwrap.fill(caption, LINE, break_on_hyphens=False)
    page.write_text(f"{before}{begin}{caption}\n\n{tables(results)}{end}{after}")


def tables(results: Results, peer: str = "Serf") -> str:
    """Return the medians, the worst samples and the ratios as Markdown tables."""
    texts = []
    for title, figures in TABLES.items():
        head = (title, "agents", "ours", "worst", peer, "worst", "ratio", "samples")
        rows = [
            _cells(figure, results.rows[name]) for name, figure in figures.items() if name in results.rows
        ]
        if rows:
            texts.append(markdown(head, rows))
    if names := ", ".join(f"`{name}`" for name in results.unfinished_by_serf):
        texts.append(f"Serf did not finish {names}, so some of its samples are missing.\n")
    return "\n".join(texts)


def _cells(figure: Figure, row: Row) -> list[object]:
    label = ", ".join(filter(None, (figure.label, figure.unit.name)))
    ratio = "" if figure.is_total or row.ratio is None else f"{row.ratio:.2f}"
    return [label, row.agents, *_summary(figure, row.ours), *_summary(figure, row.peer), ratio, row.samples]


def _summary(figure: Figure, values: list[float]) -> tuple[str, str]:
    """Return the cells for the median or total of one program, and for its worst sample."""
    if not values:
        return "", ""
    if figure.is_total:
        return figure.unit.text(sum(values)), ""
    worst = f"{values.count(NEVER)} timed out" if NEVER in values else figure.unit.text(max(values))
    return figure.unit.text(median(values)), worst
