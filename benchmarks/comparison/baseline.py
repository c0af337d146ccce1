"""The performance baseline: a committed file of ratios to Serf that a change must not make worse."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

from benchmarks.comparison.figures import NEVER
from benchmarks.comparison.results import Results

FILE = Path(__file__).with_name("baseline.toml")
FACTORS = {
    "event_10": 3.0,
    "join": 3.0,
    "leave": 2.0,
    "join_swap": 2.0,
    "leave_swap": 1.5,
    "rest_cpu": 1.4,
    "busy_cpu": 1.3,
    "private": 1.15,
    "start": 1.5,
}
"""The guarded figures, and the factor by which each ratio may grow. Times of a few milliseconds vary most."""
HEAD = """\
# Our medians divided by Serf's in the same run. `make bench-accept` writes this file.
# Measured {origin}.
"""


def limits(file: Path = FILE) -> dict[str, float]:
    """Return the highest ratio that the baseline in `file` allows for each guarded figure."""
    ratios = tomllib.loads(file.read_text())
    return {name: ratios[name] * factor for name, factor in FACTORS.items()}


def unmeasured(results: Results) -> list[str]:
    """Return the guarded figures that have no finite ratio."""
    measured = {name for name, row in results.rows.items() if row.ratio not in (None, NEVER)}
    return [name for name in FACTORS if name not in measured]


def worse(results: Results, file: Path = FILE) -> Iterator[str]:
    """Yield a message for each ratio that exceeds its limit or is missing."""
    missing = unmeasured(results)
    for name, limit in limits(file).items():
        if name in missing:
            yield f"{name}: not measured, or timed out"
        elif (ratio := results.rows[name].ratio) > limit:
            yield f"{name}: {ratio:.3f} times Serf's, but the limit is {limit:.3f}"


def write(results: Results, file: Path = FILE) -> None:
    """Save the ratios of a complete run as the new baseline."""
    lines = [f"{name} = {results.rows[name].ratio:.3f}\n" for name in FACTORS]
    file.write_text(HEAD.format(origin=results.origin) + "".join(lines))
