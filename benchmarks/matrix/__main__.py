"""Compare the requests that a site loses behind gossip-lb, its last release and plain HAProxy.

The exit code is 1 if a cell is worse than the last release's beyond noise, and 2 if a cell could not be
measured.
"""

import argparse
import asyncio
import os
import sys
import tomllib
from pathlib import Path

from msgspec.structs import replace

from benchmarks.matrix.cells import GRID, Cell, Fault, draw, select
from benchmarks.matrix.picture import CONTENDERS, format_percent, picture
from benchmarks.matrix.results import Contender, Result
from benchmarks.matrix.runner import Runner, SiteError, fork_servers, has_haproxy
from benchmarks.matrix.site import SETTINGS
from benchmarks.matrix.verdict import MAX_RUNS, Verdict, judge, judge_figures
from gossip.errors import ConfigError
from tests.support.paths import ROOT

MAX_LAG = 0.25
"""A run counts as disturbed if a request started this many seconds late."""


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.matrix", description=__doc__)
    add = parser.add_argument
    add(
        "cells",
        nargs="*",
        help="names such as cut-all-13s-2.6, or patterns such as 'kill-*' [default: the grid]",
    )
    add("--seed", type=int, help="run the cells that this seed draws")
    add("--count", type=positive, default=10, help="the number of drawn cells [default: %(default)s]")
    add("--http-check", action="store_true", help="give the sites of all selected cells an HTTP health check")
    add(
        "--repeat",
        type=positive,
        metavar="RUNS",
        help=f"runs of each cell [default: 1, and up to {MAX_RUNS} while the cell looks worse]",
    )
    add(
        "--contenders",
        nargs="+",
        type=Contender,
        choices=list(CONTENDERS),
        default=list(CONTENDERS),
        help="the sites to run and to draw [default: all]",
    )
    add(
        "--set",
        action="append",
        default=[],
        dest="settings",
        metavar="LINE",
        help="add a line to the table [lb] of both versions, such as 'backend.web.eject = true'",
    )
    add("--jobs", type=positive, default=4, help="cells that run at once [default: %(default)s]")
    add(
        "--results",
        type=Path,
        default=ROOT / "build/matrix",
        metavar="FOLDER",
        help="[default: build/matrix]",
    )
    add("--resume", action="store_true", help="run only the cells that have no stored result")
    add("--kept", action="store_true", help="run nothing; print, judge and draw the stored results")
    add("--picture", type=Path, metavar="FILE", help="[default: matrix.svg beside the results]")
    return parser


def positive(text: str) -> int:
    """Parse a whole number above zero."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def selected_cells(options: argparse.Namespace) -> list[Cell]:
    """Return the cells that the command line selects. Raise `ValueError` for an unknown name."""
    cells = select(options.cells)
    if options.seed is not None:
        cells += draw(options.seed, options.count)
    cells = cells or list(GRID)
    if options.http_check:
        cells = [replace(cell, has_http_check=True) for cell in cells]
    return list(dict.fromkeys(cells))


def check_requirements(cells: list[Cell], settings: list[str]) -> None:
    """Raise `ValueError` if the sites of `cells` cannot start."""
    try:
        tomllib.loads("\n".join([SETTINGS, *settings]))
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"--set needs a line of TOML, such as 'backend.web.eject = true': {error}") from None
    if cells and os.geteuid() != 0:
        raise ValueError("the sites need network namespaces: run the matrix as root")
    for version in {cell.haproxy for cell in cells}:
        if not has_haproxy(version):
            raise ValueError(f"HAProxy {version} is missing: run `make peers .haproxy/{version}/haproxy`")


def report(result: Result) -> str:
    """Return a line with the cell's totals, and lines with the worse figures and the reasons for losses."""
    totals, details = [], []
    for figure, verdict in judge_figures(result).items():
        if verdict is not Verdict.OK:
            details.append(f"{'':9}{verdict}: {figure}")
    for contender in Contender:
        losses = result.losses(contender)
        if losses is None:
            continue
        lost = f"{losses.lost}/{losses.sent} ({format_percent(losses)}%)"
        totals.append(f"{contender} {lost} moved {result.moved(contender)}")
        clients = [
            f"{client} " + " + ".join(f"{count} ({reason})" for reason, count in counts.most_common())
            for client, counts in result.reasons(contender).items()
        ]
        if result.cell.fault is Fault.VANISH:
            seconds = max(run.closing_time(contender) for run in result.runs if contender in run.outcomes)
            clients.append(f"last stream ended after {seconds:.1f} s")
        if clients:
            details.append(f"{'':9}{contender}: {', '.join(clients)}")
    idle_cores = min(run.idle_cores for run in result.runs)
    lag = max(outcome.lag for run in result.runs for outcome in run.outcomes.values())
    conditions = f"runs {len(result.runs)}, idle cores {idle_cores:.1f}, lag {1000 * lag:.0f} ms"
    if lag > MAX_LAG:
        conditions += ", DISTURBED"
    return "\n".join([f"{judge(result):9}{result.cell.name:24} {', '.join(totals)}; {conditions}", *details])


async def measure(cells: list[Cell], sockets: dict[Contender, str], options: argparse.Namespace) -> None:
    """Measure `cells`, the longest first, and print each result. A failed cell has no stored result."""
    runner = Runner(sockets, options.settings, options.results, options.jobs)

    async def measure_one(cell: Cell) -> None:
        try:
            print(report(await runner.measure(cell, options.repeat)), flush=True)
        except SiteError as error:
            print(error, file=sys.stderr)

    await asyncio.gather(*map(measure_one, sorted(cells, key=lambda cell: -cell.seconds)))


def main(arguments: list[str] | None = None) -> int:
    """Run the command line, and return the exit code."""
    parser = build_parser()
    options = parser.parse_args(arguments)
    folder = options.results = options.results.resolve()
    try:
        cells = selected_cells(options)
        uses_stored = options.resume or options.kept
        stored = {cell: result for cell in cells if uses_stored and (result := Result.load(folder, cell))}
        pending = [] if options.kept else [cell for cell in cells if cell not in stored]
        check_requirements(pending, options.settings)
    except ValueError as error:
        parser.exit(2, f"{parser.prog}: {error}\n")
    for result in stored.values():
        print(report(result))
    if pending:
        folder.mkdir(parents=True, exist_ok=True)
        try:
            with fork_servers(options.contenders) as sockets:
                asyncio.run(measure(pending, sockets, options))
        except ConfigError as error:
            parser.exit(2, f"{parser.prog}: {error}\n")
    results = [result for cell in cells if (result := Result.load(folder, cell))]
    if results:
        (options.picture or folder / "matrix.svg").write_text(picture(results, options.contenders))
    verdicts = {result.cell.name: judge(result) for result in results}
    print(f"{len(results)} of {len(cells)} cells have results in {folder}.")
    for verdict in (Verdict.UNJUDGED, Verdict.DOUBTFUL, Verdict.WORSE):
        if names := [name for name in verdicts if verdicts[name] is verdict]:
            print(f"{verdict}: {' '.join(names)}")
    if len(results) < len(cells):
        return 2
    return 1 if Verdict.WORSE in verdicts.values() else 0


if __name__ == "__main__":
    sys.exit(main())
