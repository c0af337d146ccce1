"""Rewrites the generated sections of docs/results.md. Each section lies between two marker comments."""

import textwrap
from pathlib import Path

from benchmarks.comparison.results import ROOT, Results

LINE = 120
PAGE = ROOT / "docs" / "results.md"
PICTURE = ROOT / "docs" / "results" / "convergence.svg"
BEGIN, END = "<!-- `{}` writes from here -->\n", "<!-- to here -->\n"


def write(command: str, results: Results, page: Path = PAGE) -> None:
    """Replace the section of `page` that belongs to `command`.

    Raises:
        ValueError: the page has no such section.
    """
    before, begin, rest = page.read_text().partition(BEGIN.format(command))
    _, end, after = rest.partition(END)
    if not end:
        raise ValueError(f"{page} has no section that `{command}` writes: {BEGIN.format(command).strip()}")
    page.write_text(f"{before}{begin}{text(command, results)}{end}{after}")


def text(command: str, results: Results) -> str:
    """Return the text of the section for `command`: a caption and the tables."""
    caption = f"`{command}`, {results.origin}."
    if found := results.instrument():
        shares = ", ".join(f"{share:.1%} with {agents}" for agents, share in found.items())
        caption += f" Measuring took as much CPU time as this part of the agents': {shares}."
    return f"{textwrap.fill(caption, LINE, break_on_hyphens=False)}\n\n{results.tables()}"
