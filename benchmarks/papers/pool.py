"""Runs independent work items in a bounded process pool, and saves their results.

A work item is a `msgspec.Struct` that contains everything that determines its result, including the seed.
Equal items have equal results, so an interrupted measurement can resume from the saved results.
"""

from __future__ import annotations

from concurrent.futures import ProcessPoolExecutor
from itertools import islice
from typing import TYPE_CHECKING, Generic, TypeVar

import msgspec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

MAX_JOBS = 64
PENDING_PER_JOB = 4
"""Number of items per process that are submitted in advance. The limit keeps results from piling up."""

Work = TypeVar("Work", bound=msgspec.Struct)
Result = TypeVar("Result", bound=msgspec.Struct)


class Journal(Generic[Work, Result]):
    """Stores each item's result as a JSON line in an append-only file, or only in memory without a path."""

    def __init__(self, path: Path | None, result: type[Result]) -> None:
        """Load the results of earlier measurements. A truncated last line is discarded.

        Raises:
            OSError: the file cannot be read.
            ValueError: a line does not contain a result of the type `result`.
        """
        self._found: dict[str, Result] = {}
        self._path = path
        if path is None or not path.exists():
            return
        text = path.read_text(encoding="utf-8")
        whole = text[: text.rfind("\n") + 1]
        if whole != text:
            path.write_text(whole, encoding="utf-8")
        for number, line in enumerate(whole.splitlines(), 1):
            try:
                work, found = msgspec.json.decode(line, type=tuple[msgspec.Raw, msgspec.Raw])
                self._found[bytes(work).decode()] = msgspec.json.decode(found, type=result)
            except msgspec.ValidationError as error:
                raise ValueError(f"{path}:{number}: not a result of this measurement: {error}") from None

    def get(self, work: Work) -> Result | None:
        """Return the saved result of `work`, or None if there is none."""
        return self._found.get(_key(work))

    def keep(self, work: Work, found: Result) -> None:
        """Save a result, and append it to the file immediately."""
        self._found[_key(work)] = found
        if self._path is not None:
            with self._path.open("a", encoding="utf-8") as file:
                file.write(f"[{_key(work)},{msgspec.json.encode(found).decode()}]\n")


def gather(
    task: Callable[[Work], Result],
    work: Iterable[Work],
    *,
    jobs: int = 1,
    journal: Journal[Work, Result] | None = None,
) -> Iterator[tuple[Work, Result]]:
    """Yield (item, result of `task`) for each item of `work`, in order, using at most `jobs` processes.

    `task` must be a module-level function, so that worker processes can import it. Items that `journal`
    already has a result for are not run again. With one job, everything runs in this process.
    """
    if not 1 <= jobs <= MAX_JOBS:
        raise ValueError(f"jobs must be from 1 to {MAX_JOBS}, not {jobs}")
    items = list(work)
    known = {} if journal is None else {i: done for i, w in enumerate(items) if (done := journal.get(w))}
    fresh = _computed(task, [item for i, item in enumerate(items) if i not in known], jobs)
    for number, item in enumerate(items):
        found = known.get(number)
        if found is None:
            found = next(fresh)
            if journal is not None:
                journal.keep(item, found)
        yield item, found


def _computed(task: Callable[[Work], Result], items: list[Work], jobs: int) -> Iterator[Result]:
    if jobs == 1:
        yield from map(task, items)
        return
    with ProcessPoolExecutor(jobs) as pool:
        waiting = iter(items)
        pending = [pool.submit(task, item) for item in islice(waiting, PENDING_PER_JOB * jobs)]
        while pending:
            yield pending.pop(0).result()
            pending.extend(pool.submit(task, item) for item in islice(waiting, 1))


def _key(work: msgspec.Struct) -> str:
    return msgspec.json.encode(work).decode()
