"""Records which tests execute which statements, and keeps that map between runs.

A test file is recorded again only when it changes. If a statement is newer than a file's record, the tests
that executed its function count instead. If the function is also new, those that executed its module count.
"""

import os
import pickle
import shutil
import sys
import threading
import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

from benchmarks.mutation.fork_server import ForkServer, Limited, Outcome, Request, Result
from benchmarks.mutation.probes import MAX_PROBES, Location, instrument
from benchmarks.mutation.sandbox import STATE, Sandbox

_MAP = STATE / "map"
RECORDERS = 4 * len(os.sched_getaffinity(0))
"""Most tests wait for other processes, so several test files are recorded on each core."""


@dataclass(frozen=True)
class _Record:
    checksum: int  # of the test file
    probe_count: int  # probes with this number or a higher one did not exist yet
    results: list[Result]


def is_product(file: str) -> bool:
    """Return whether `file` is a module that can be mutated."""
    return file.startswith(("gossip/", "lb/")) and file.endswith(".py")


class CoverageMap:
    """The map for `test_files`. Creating it runs the files that have no current record."""

    def __init__(self, files: Mapping[str, bytes], test_files: Sequence[str]) -> None:
        self._probes: dict[Location, int] = _load("probes") or {}
        if len(self._probes) > MAX_PROBES // 2:  # the probes of deleted statements accumulate
            shutil.rmtree(_MAP)
            self._probes = {}
        self._import_hits: int = _load("import_hits") or 0
        self._import_lock = threading.Lock()
        self._records: dict[str, _Record] = {}
        for file in test_files:
            record = _load(file)
            if record and record.checksum == zlib.crc32(files[file]):
                self._records[file] = record
        if missing := [file for file in test_files if file not in self._records]:
            self._record(files, missing)
        self._numbers: dict[Location, list[int]] = defaultdict(list)
        for location, number in self._probes.items():
            for scope in _scopes(location):
                self._numbers[scope].append(number)

    def tests_of(self, location: Location) -> Iterator[Result]:
        """Yield the recorded result of each test that executes the statement at `location`."""
        known = [self._numbers[scope] for scope in _scopes(location) if scope in self._numbers]
        masks = [(numbers[0], sum(1 << number for number in numbers)) for numbers in known]
        for record in self._records.values():
            mask = next((mask for oldest, mask in masks if oldest < record.probe_count), 0)
            yield from (result for result in record.results if result.hits & mask)

    def runs_on_import(self, location: Location) -> bool:
        """Return whether the statement runs before any test does, for example to compute a constant."""
        return any(self._import_hits >> number & 1 for number in self._numbers.get(location, ()))

    def _record(self, files: Mapping[str, bytes], test_files: Sequence[str]) -> None:
        sandbox = Sandbox("instrumented", {**files, **self._instrumented(files)})
        shares = [test_files[first::RECORDERS] for first in range(min(RECORDERS, len(test_files)))]
        with ThreadPoolExecutor(len(shares)) as pool:
            list(pool.map(lambda share: self._record_share(sandbox, files, share), shares))

    def _record_share(self, sandbox: Sandbox, files: Mapping[str, bytes], test_files: Sequence[str]) -> None:
        with closing(ForkServer(sandbox, test_files)) as server:
            with self._import_lock:
                self._import_hits |= server.import_hits
                _save("import_hits", self._import_hits)
            for file in test_files:
                print(f"recording {file}", file=sys.stderr)
                results = _run_each_test(server, file)
                self._records[file] = _Record(zlib.crc32(files[file]), len(self._probes), results)
                _save(file, self._records[file])

    def _instrumented(self, files: Mapping[str, bytes]) -> dict[str, bytes]:
        cached = _load("instrumented") or {}
        modules = {}
        for file in filter(is_product, files):
            key = file, zlib.crc32(files[file])
            modules[key] = cached.get(key) or instrument(file, files[file].decode(), self._probes).encode()
        _save("probes", self._probes)
        _save("instrumented", modules)
        return {file: content for (file, _), content in modules.items()}


def _run_each_test(server: ForkServer, file: str) -> list[Result]:
    tests = [Limited(test) for test in server.tests if test.startswith(f"{file}::")]
    results: list[Result] = []
    while remaining := tests[len(results) :]:
        results += server.run(Request(remaining, wants_hits=True))
        if results[-1].outcome is not Outcome.PASSED:
            print(f"  {results[-1].outcome.value}: {results[-1].test}", file=sys.stderr)
    return results


def _scopes(location: Location) -> tuple[Location, ...]:
    """Return the locations of the statement, of its function and of its module."""
    return location, location[:2], location[:1]


def _load(name: str) -> object:
    path = _MAP / f"{name}.pickle"
    return pickle.loads(path.read_bytes()) if path.exists() else None


def _save(name: str, value: object) -> None:
    path = _MAP / f"{name}.pickle"
    path.parent.mkdir(parents=True, exist_ok=True)
    unfinished = path.with_suffix(".tmp")
    unfinished.write_bytes(pickle.dumps(value))
    unfinished.replace(path)
