"""Command-line support that all paper reproductions share: flags, progress, saved results and plots."""

from __future__ import annotations

import sys
from argparse import ArgumentParser, Namespace
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING

from benchmarks.papers.plot import draw, is_available
from benchmarks.papers.pool import MAX_JOBS, Journal, Result, Work, gather

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from benchmarks.papers.plot import Panel

PROGRESS_INTERVAL = 10.0
"""Seconds between progress messages on standard error."""


def flags(paper: str, description: str) -> ArgumentParser:
    """Return a parser with the flags that all papers share."""
    parser = ArgumentParser(prog=f"python -m benchmarks.papers.{paper}", description=description)
    parser.add_argument("--jobs", type=int, default=1, help=f"processes, at most {MAX_JOBS} [1]")
    parser.add_argument(
        "--keep",
        type=Path,
        metavar="DIRECTORY",
        help="save each run's result here, and skip runs that are already saved",
    )
    parser.add_argument("--kept-only", action="store_true", help="use only saved results; run nothing")
    parser.add_argument("--svg", type=Path, metavar="FILE", help="write the plots to FILE (needs matplotlib)")
    return parser


def parse_options(parser: ArgumentParser, arguments: Sequence[str]) -> Namespace:
    """Parse and validate `arguments`. Exit with code 2 if a flag is invalid."""
    options = parser.parse_args(arguments)
    if not 1 <= options.jobs <= MAX_JOBS:
        parser.error(f"--jobs must be from 1 to {MAX_JOBS}, not {options.jobs}")
    if options.svg is not None and not is_available():
        parser.error("--svg needs matplotlib: pip install --require-hashes -r requirements/bench.lock")
    if options.kept_only and options.keep is None:
        parser.error("--kept-only needs --keep with the directory of the saved results")
    if options.keep is not None:
        try:
            options.keep.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            parser.error(f"cannot save results in {options.keep}: {error}")
    return options


def measure(
    name: str, task: Callable[[Work], Result], work: Iterable[Work], result: type[Result], options: Namespace
) -> list[tuple[Work, Result]]:
    """Run `task` for each item of `work`, print progress, and return the (item, result) pairs.

    `name` identifies the experiment in progress messages and in the name of its results file. With
    ``--kept-only``, nothing is run, and only the saved results are returned.
    """
    path = None if options.keep is None else options.keep / f"{name}.jsonl"
    journal: Journal[Work, Result] = Journal(path, result)
    items = [item for item in work if not options.kept_only or journal.get(item) is not None]
    found = []
    began = reported = monotonic()
    for pair in gather(task, items, jobs=options.jobs, journal=journal):
        found.append(pair)
        if monotonic() - reported >= PROGRESS_INTERVAL:
            reported = monotonic()
            print(
                f"{name}: {len(found)} of {len(items)}, {reported - began:.0f} s", file=sys.stderr, flush=True
            )
    return found


def write_plots(options: Namespace, panels: Sequence[Panel]) -> None:
    """Draw `panels` into the SVG file, if ``--svg`` was given."""
    if options.svg is not None:
        draw(options.svg, panels)
        print(f"plots: {options.svg}", file=sys.stderr)
