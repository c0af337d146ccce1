"""The samples of one benchmark run, with its date, commit and machine, and their storage in a file."""

import json
import os
import platform
import subprocess
import time
from pathlib import Path
from statistics import median
from typing import NamedTuple, Self

from benchmarks.comparison.figures import FIGURES, INSTRUMENT, TABLES
from benchmarks.comparison.trial import Sample
from benchmarks.papers.table import markdown
from gossip.version import build

ROOT = Path(__file__).resolve().parents[2]


class Origin(NamedTuple):
    """When, at which commit and on which machine the samples were measured."""

    date: str
    commit: str
    machine: str

    @classmethod
    def here(cls) -> Self:
        """Return the origin for today, the checked-out version and this machine."""
        changed = "and changes" if _git("status", "--porcelain", "--", "gossip") else ""
        commit = " ".join(filter(None, (build().partition("+")[0], changed)))
        return cls(time.strftime("%Y-%m-%d", time.gmtime()), commit, machine())

    def __str__(self) -> str:
        """Format the origin for a table caption."""
        return ", ".join(self)


class Results:
    """The samples of one run. Each is appended to `file` immediately, so an aborted run loses none."""

    def __init__(self, origin: Origin, peer: str, file: Path | None = None) -> None:
        """Start with no samples, and overwrite `file`."""
        self.origin = origin
        self.peer = peer
        self._samples: list[tuple[str, Sample]] = []
        self._file = file
        if file:
            file.parent.mkdir(exist_ok=True)
            file.write_text(json.dumps((origin, peer)) + "\n")

    @classmethod
    def kept(cls, file: Path) -> Self:
        """Load the samples that an earlier run wrote to `file`, even if that run was aborted."""
        head, *rows = (json.loads(line) for line in file.read_text().splitlines())
        results = cls(Origin(*head[0]), head[1])
        for contender, sample in rows:
            results.add(contender, Sample(*sample))
        return results

    def add(self, contender: str, sample: Sample) -> None:
        """Add one sample."""
        self._samples.append((contender, sample))
        if self._file:
            with self._file.open("a") as file:
                file.write(json.dumps((contender, sample)) + "\n")

    def of(self, contender: str, figure: str, agents: int) -> list[float]:
        """Return the values of `figure` that were measured for `contender` with `agents` agents."""
        return [s.value for name, s in self._samples if (name, *s[:2]) == (contender, figure, agents)]

    def measured(self) -> list[tuple[str, int]]:
        """Return the measured (figure, number of agents) pairs, in table order."""
        found = {sample[:2] for _, sample in self._samples if sample.figure != INSTRUMENT}
        order = list(FIGURES)
        return sorted(found, key=lambda each: (order.index(each[0]), each[1]))

    def ratio(self, figure: str, agents: int) -> float | None:
        """Return our median divided by the peer's median, or None if the ratio is undefined."""
        ours, theirs = (self.of(name, figure, agents) for name in ("ours", self.peer))
        return median(ours) / median(theirs) if ours and theirs and median(theirs) else None

    def tables(self) -> str:
        """Return the medians and the worst values as Markdown tables."""
        tables = []
        for title, figures in TABLES.items():
            head = (title, "agents", "ours", "worst", self.peer, "worst", "ratio", "goal", "samples")
            if rows := [self._row(name, agents) for name, agents in self.measured() if name in figures]:
                tables.append(markdown(head, rows))
        return "\n".join(tables)

    def _row(self, name: str, agents: int) -> list[object]:
        figure, ratio = FIGURES[name], self.ratio(name, agents)
        found = [self.of(contender, name, agents) for contender in ("ours", self.peer)]
        cells: list[object] = [", ".join(filter(None, (figure.label, figure.unit.name))), agents]
        for values in found:
            cells.append(figure.unit.text(median(values)) if values else "")
            cells.append(figure.unit.text(max(values)) if len(values) > 1 else "")
        return [*cells, "" if ratio is None else f"{ratio:.2f}", figure.goal, max(map(len, found))]

    def instrument(self) -> dict[int, float]:
        """Return, per cluster size, the measuring process's highest CPU time as a share of the agents'."""
        shares: dict[int, float] = {}
        for _, (figure, agents, value) in self._samples:
            if figure == INSTRUMENT:
                shares[agents] = max(value, shares.get(agents, 0.0))
        return dict(sorted(shares.items()))


def machine() -> str:
    """Describe this machine: its CPU, Python version and current load."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    cores = f"{os.cpu_count()} cores ({models[0] if models else platform.machine()})"
    return f"{cores}, Python {platform.python_version()}, load before {os.getloadavg()[0]:.1f}"


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip()
