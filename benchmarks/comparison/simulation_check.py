"""Compares the medians of real agents with those of ``gossip-lb sim converge`` at the same size."""

import json
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from statistics import median

from benchmarks.comparison.contender import OURS
from benchmarks.comparison.figures import FIGURES, NEVER, WHOLE_MILLISECONDS
from benchmarks.comparison.results import Results
from benchmarks.papers.table import markdown

RUNS = 15
RELATIVE_TOLERANCE, ABSOLUTE_TOLERANCE = 0.25, 0.1
HEAD = (
    *("Median, ms", "agents", "real", "simulated", "real samples"),
    f"within {RELATIVE_TOLERANCE:.0%} or {WHOLE_MILLISECONDS.text(ABSOLUTE_TOLERANCE)} ms",
)
TIMES = (
    ("half know", "{}_half", "half_median"),
    ("all know", "{}", "all_median"),
    ("file swapped", "{}_file", "swap_median"),
    ("worker matches the file", "{}_swap", "swap_median"),
)
"""The label of each row, the name of its real figure, and the simulator's JSON key."""


def check_simulation(results: Results, agents: int, output: Path) -> str:
    """Run the simulator, store its JSON in `output`, and return the comparison as a Markdown table."""
    flags = (f"--sizes={agents}", f"--runs={RUNS}", "--format=json")
    output.write_bytes(subprocess.check_output([f"{OURS.program}-lb", "sim", "converge", *flags]))
    summaries = json.loads(output.read_bytes())["results"]
    return markdown(HEAD, [row for summary in summaries for row in _rows(results, summary)])


def _rows(results: Results, summary: Mapping) -> Iterator[tuple[object, ...]]:
    event = summary["event"]
    for label, figure, key in TIMES:
        row = results.rows.get(figure.format(event))
        if row is None or not row.ours:
            continue
        real = median(row.ours)
        simulated = NEVER if summary[key] is None else summary[key]
        times = map(WHOLE_MILLISECONDS.text, (real, simulated))
        verdict = "yes" if _agree(real, simulated) else "no"
        yield (f"{FIGURES[event].label}: {label}", row.agents, *times, len(row.ours), verdict)


def _agree(real: float, simulated: float) -> bool:
    return real != NEVER and abs(simulated - real) <= max(RELATIVE_TOLERANCE * real, ABSOLUTE_TOLERANCE)
