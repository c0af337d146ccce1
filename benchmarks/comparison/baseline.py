"""The performance baseline: a committed file of ratios to Serf that a change must not make worse."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

from benchmarks.comparison.figures import FIGURES
from benchmarks.comparison.results import Results

FILE = Path(__file__).with_name("baseline.toml")
TOLERANCES = {
    "busy": 0.3,
    "rest": 0.2,
    "private": 0.05,
    "start_cpu": 0.2,
    "start": 0.5,
    "together": 1.0,
    "leave": 0.5,
}
"""The guarded figures, and the fraction by which each may get worse. Times vary with the machine's load."""
HEAD = """\
# Each ratio is our agent's median divided by Serf's median in the same run. `make bench-guard` measures the
# ratios again, and fails if one is worse by more than its tolerance (0.1 means 10 %).
# `make bench-accept` rewrites this file and keeps the tolerances.
# Measured {origin}.
"""


def worse(results: Results, file: Path = FILE) -> Iterator[str]:
    """Yield a message for each ratio that exceeds its baseline in `file` or was not measured."""
    for name, entry in tomllib.loads(file.read_text()).items():
        label, limit = FIGURES[name].label, entry["ratio"] * (1 + entry["tolerance"])
        ratio = results.ratio(name, entry["agents"])
        if ratio is None:
            yield f"{label}: not measured"
        elif ratio > limit:
            yield f"{label}: {ratio:.2f} times Serf's, was {entry['ratio']:.2f}, at most {limit:.2f}"


def write(results: Results, file: Path = FILE) -> None:
    """Save the ratios in `results` as the new baseline, keeping the tolerances that `file` already has."""
    before = tomllib.loads(file.read_text()) if file.exists() else {}
    text = HEAD.format(origin=results.origin)
    for name, agents in results.measured():
        ratio = results.ratio(name, agents)
        if name in TOLERANCES and ratio is not None:
            tolerance = before.get(name, {}).get("tolerance", TOLERANCES[name])
            text += f"\n[{name}]  # {FIGURES[name].label}\n"
            text += f"agents = {agents}\nratio = {ratio:.2f}\ntolerance = {tolerance}\n"
    file.write_text(text)
