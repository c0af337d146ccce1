"""The samples of a benchmark run, as a Markdown table and as a JSON file."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median

from benchmarks.comparison.figures import WHOLE_MILLISECONDS, Unit
from benchmarks.comparison.results import Origin

OURS = "ours"
"""The contender whose median is the numerator of each ratio."""
MAX_LATENESS = 0.05
"""Seconds by which the load generator may miss its schedule without a warning."""


@dataclass(frozen=True)
class Figure:
    """One row of a table. Lower values are better."""

    label: str
    unit: Unit

    def __str__(self) -> str:
        """Return the label with the unit."""
        return f"{self.label}, {self.unit.name}" if self.unit.name else self.label


@dataclass(frozen=True)
class Sample:
    """One measured value, in seconds, bytes or as a count. `note` is stored only in the JSON file."""

    figure: Figure
    contender: str
    value: float
    note: str = ""


LATENESS = Figure("longest delay of the load generator", WHOLE_MILLISECONDS)
"""This figure describes the measurement, so it is not in the tables. A sample's note names the part."""


class Report:
    """Collects samples. `file` is rewritten after each addition, so an aborted benchmark loses none."""

    def __init__(self, origin: Origin, file: Path) -> None:
        self._origin = origin
        self._file = file
        self._samples: list[tuple[int, Sample]] = []

    def add(self, run: int, sample: Sample) -> None:
        """Add a sample of the run with the number `run`."""
        self._samples.append((run, sample))
        rows = [{"run": run, **asdict(each), "figure": each.figure.label} for run, each in self._samples]
        self._file.parent.mkdir(exist_ok=True)
        self._file.write_text(json.dumps({**self._origin._asdict(), "samples": rows}, indent=1) + "\n")

    def __str__(self) -> str:
        """Return the caption, the tables, and a warning for each measurement whose load was late."""
        caption = f"{self._origin}. Each cell is the median of all samples, followed by their range."
        warnings = [
            f"Warning: the load generator was up to {sample.value * 1e3:.0f} ms late in run {run} of "
            f"{sample.note} ({sample.contender}). Repeat this part on an idle machine."
            for run, sample in self._samples
            if sample.figure == LATENESS and sample.value > MAX_LATENESS
        ]
        results = [sample for _, sample in self._samples if sample.figure != LATENESS]
        return "\n\n".join([caption, *tables(results), *warnings])


def tables(samples: Sequence[Sample]) -> list[str]:
    """Return one Markdown table for each of our peers. Rows are in the order of their first samples."""
    values: dict[Figure, dict[str, list[float]]] = {}
    for sample in samples:
        values.setdefault(sample.figure, {}).setdefault(sample.contender, []).append(sample.value)
    rows: dict[str, list[str]] = {}
    peers = [""]
    for figure, measured in values.items():
        # A figure that only we have, such as the CPU time of one container, continues the current table.
        peers = [name for name in measured if name != OURS] or peers
        for peer in peers:
            rows.setdefault(peer, []).append(_row(figure, measured.get(OURS, []), measured.get(peer, [])))
    return [
        "\n".join([f"| | {OURS} | {peer} | ratio | samples |", "|---|--:|--:|--:|--:|", *lines])
        for peer, lines in rows.items()
    ]


def _row(figure: Figure, ours: Sequence[float], theirs: Sequence[float]) -> str:
    ratio = f"{median(ours) / median(theirs):.2f}" if ours and theirs and median(theirs) else ""
    # The two numbers differ only if a part failed halfway.
    count = ", ".join(dict.fromkeys(str(len(values)) for values in (ours, theirs) if values))
    cells = (str(figure), _cell(figure.unit, ours), _cell(figure.unit, theirs), ratio, count)
    return f"| {' | '.join(cells)} |"


def _cell(unit: Unit, values: Sequence[float]) -> str:
    if not values:
        return ""
    middle, low, high = (unit.text(pick(values)) for pick in (median, min, max))
    return middle if low == high else f"{middle} ({low} to {high})"
