"""What the runs of a cell have measured, and the JSON file that stores it."""

from collections import Counter
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple, Self

from msgspec import Struct, json

from benchmarks.matrix.cells import Cell
from benchmarks.matrix.schedule import Client
from tests.support.releases import LAST_VERSION


class Contender(StrEnum):
    """The load balancers."""

    OURS = "ours"  # the working tree
    RELEASE = LAST_VERSION
    TWIN = f"{LAST_VERSION}-twin"  # a second site of the release, which shows the noise
    PLAIN = "plain"


class Failure(Struct, frozen=True):
    """A lost request. The times are seconds since the start of the run."""

    client: Client
    started: float
    ended: float
    reason: str


class Outcome(Struct, frozen=True):
    """What the clients of one contender saw in one run."""

    haproxy: str  # the exact version
    lag: float  # the most seconds by which a request started late
    sent: dict[Client, int]
    failures: list[Failure]
    moved: int = 0  # sticky clients that another host than their cookie's has served


class Run(Struct, frozen=True):
    """One run of a cell, with all contenders at the same time."""

    began: str  # the time of day in UTC, for comparison with the logs
    fault_start: float
    fault_end: float
    idle_cores: float
    outcomes: dict[Contender, Outcome]

    def closing_time(self, contender: Contender) -> float:
        """Return the most seconds from the fault's start to the end of a lost WebSocket or TCP session."""
        times = [
            failure.ended - self.fault_start
            for failure in self.outcomes[contender].failures
            if failure.client in (Client.WEBSOCKET, Client.TCP)
        ]
        return max(times, default=0.0)


class Losses(NamedTuple):
    """How many of a contender's requests have failed."""

    lost: int
    sent: int

    @property
    def percent(self) -> float:
        """The lost requests in percent."""
        return 100 * self.lost / self.sent


class Result(Struct):
    """All runs of a cell."""

    cell: Cell
    origin: str  # the date, the commit and the machine
    settings: list[str]  # what our site had in addition to the defaults
    runs: list[Run]

    def outcomes(self, contender: Contender) -> list[Outcome]:
        """Return the outcomes of the runs in which `contender` took part."""
        return [run.outcomes[contender] for run in self.runs if contender in run.outcomes]

    def losses(self, contender: Contender) -> Losses | None:
        """Return the sum over all runs, or None if `contender` did not take part."""
        outcomes = self.outcomes(contender)
        if not outcomes:
            return None
        lost = sum(len(outcome.failures) for outcome in outcomes)
        return Losses(lost, sum(sum(outcome.sent.values()) for outcome in outcomes))

    def moved(self, contender: Contender) -> int:
        """Return how many sticky clients have changed their host, in all runs."""
        return sum(outcome.moved for outcome in self.outcomes(contender))

    def reasons(self, contender: Contender) -> dict[Client, Counter[str]]:
        """Count why requests have failed, for each kind of client that has lost any."""
        reasons: dict[Client, Counter[str]] = {client: Counter() for client in Client}
        for outcome in self.outcomes(contender):
            for failure in outcome.failures:
                reasons[failure.client][failure.reason] += 1
        return {client: counts for client, counts in reasons.items() if counts}

    @staticmethod
    def path(folder: Path, cell: Cell) -> Path:
        """Return the file in `folder` that stores the result of `cell`."""
        return folder / f"{cell.name}.json"

    def save(self, folder: Path) -> None:
        """Store the result in `folder`, in place of the cell's earlier result."""
        partial = folder / f"{self.cell.name}.partial"
        partial.write_bytes(json.format(json.encode(self), indent=1))
        partial.replace(self.path(folder, self.cell))

    @classmethod
    def load(cls, folder: Path, cell: Cell) -> Self | None:
        """Return the stored result of `cell`, or None if `folder` has none."""
        path = cls.path(folder, cell)
        return json.decode(path.read_bytes(), type=cls) if path.exists() else None
