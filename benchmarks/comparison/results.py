"""The results of trials, with their date, commit and machine. Each trial is stored in its own file."""

import json
import os
import platform
import subprocess
import time
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median
from typing import NamedTuple, Self

from benchmarks.comparison.figures import FIGURES, NEVER
from gossip.version import build

ROOT = Path(__file__).resolve().parents[2]
MAX_UNFINISHED_BY_SERF = 3
"""If Serf does not finish more trials than this, the setup is broken."""


class Origin(NamedTuple):
    """When, at which commit and on which machine the samples were measured."""

    date: str
    commit: str
    machine: str

    @classmethod
    def here(cls) -> Self:
        """Return the origin for today, the checked-out version and this machine."""
        changed = "and changes" if _git("status", "--porcelain", "--", "gossip", "lb") else ""
        commit = " ".join(filter(None, (build(), changed)))
        return cls(time.strftime("%Y-%m-%d", time.gmtime()), commit, machine())

    def __str__(self) -> str:
        """Format the origin for a table caption."""
        return ", ".join(self)


@dataclass
class TrialResult:
    """The samples of both programs in one trial, by figure."""

    name: str
    origin: Origin
    agents: int
    ours: dict[str, list[float]] = field(default_factory=dict)
    peer: dict[str, list[float]] = field(default_factory=dict)
    is_complete: bool = False
    lacks_only_serf: bool = False
    """Whether our programs have finished, but Serf has timed out or failed."""

    @classmethod
    def load(cls, directory: Path, name: str) -> Self | None:
        """Return the stored result of the trial `name`, or None if there is none."""
        file = directory / f"{name}.json"
        if not file.exists():
            return None
        stored = json.loads(file.read_text())
        stored["origin"] = Origin(*stored["origin"])
        return cls(**stored)

    def store(self, directory: Path) -> None:
        """Replace the stored result of this trial, unless only the stored result is complete."""
        stored = self.load(directory, self.name)
        if stored is not None and stored.is_complete and not self.is_complete:
            return
        directory.mkdir(parents=True, exist_ok=True)
        temporary = directory / f"{self.name}.tmp"
        temporary.write_text(json.dumps(asdict(self)))
        temporary.replace(directory / f"{self.name}.json")


class Row(NamedTuple):
    """All samples of one figure."""

    agents: int
    ours: list[float]
    peer: list[float]

    @property
    def ratio(self) -> float | None:
        """Our median divided by the peer's, or None if the ratio is undefined."""
        if not self.ours or not self.peer:
            return None
        if median(self.peer) in (0, NEVER):
            return None
        return median(self.ours) / median(self.peer)

    @property
    def samples(self) -> int:
        """The number of samples that both programs have."""
        return min(len(self.ours), len(self.peer))


class Results:
    """The merged results of the trials `names` in `directory`."""

    def __init__(self, directory: Path, names: Iterable[str]) -> None:
        self.rows: dict[str, Row] = {}
        self.incomplete: list[str] = []
        """The names of the trials that failed or did not run."""
        self.unfinished_by_serf: list[str] = []
        """The names of the trials that count with the samples that Serf had delivered."""
        self._origins: dict[tuple[str, str], Origin] = {}
        for name in names:
            trial = TrialResult.load(directory, name)
            if trial is not None and trial.lacks_only_serf:
                self.unfinished_by_serf.append(name)
            elif trial is None or not trial.is_complete:
                self.incomplete.append(name)
            if trial is not None:
                self._add(trial)
        if len(self.unfinished_by_serf) > MAX_UNFINISHED_BY_SERF:
            self.incomplete += self.unfinished_by_serf

    @property
    def origin(self) -> str:
        """The origin of the first trial, and of any trial from another day or commit."""
        return "; ".join(map(str, self._origins.values()))

    def _add(self, trial: TrialResult) -> None:
        self._origins.setdefault((trial.origin.date, trial.origin.commit), trial.origin)
        for figure in FIGURES:
            if figure in trial.ours or figure in trial.peer:
                row = self.rows.setdefault(figure, Row(trial.agents, [], []))
                row.ours.extend(trial.ours.get(figure, ()))
                row.peer.extend(trial.peer.get(figure, ()))


def machine() -> str:
    """Describe this machine: its CPU, Python version and current load."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    cores = f"{os.cpu_count()} cores ({models[0] if models else platform.machine()})"
    return f"{cores}, Python {platform.python_version()}, load before {os.getloadavg()[0]:.1f}"


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip()
