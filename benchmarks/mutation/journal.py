"""Stores results as one JSON line each, so that a long run can be interrupted and resumed."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True)
class Finding:
    """The result for one deliberate bug or mutant."""

    commit: str
    name: str
    before: str
    after: str
    caught: dict[str, tuple[str, ...]]  # per detector: its failures, or () if it passed
    seconds: float

    @property
    def killer(self) -> str | None:
        """The name of the first detector that caught the bug, or None if none did."""
        return next((detector for detector, by in self.caught.items() if by), None)


class Journal:
    """The findings so far. They are saved in a file, or kept only in memory if `path` is None."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._by_key: dict[tuple[str, str], Finding] = {}
        if path is not None and path.exists():
            for line in path.read_text().splitlines():
                self._keep(Finding(**json.loads(line)))

    def get(self, commit: str, name: str) -> Finding | None:
        """Return the finding for the bug `name` at `commit`, or None if there is none yet."""
        return self._by_key.get((commit, name))

    def add(self, finding: Finding) -> None:
        """Record `finding`, and append it to the file immediately."""
        self._keep(finding)
        if self._path is not None:
            with self._path.open("a") as file:
                file.write(json.dumps(asdict(finding)) + "\n")

    def _keep(self, finding: Finding) -> None:
        self._by_key[finding.commit, finding.name] = finding
