"""Put small bugs into a copy of the working tree, and list those that no test notices.

    make mutants                                       # the lines that are not committed yet
    make mutants ARGS="--since main"                   # the lines changed since a commit
    make mutants ARGS="lb/policy --count 20 --seed 7"  # a sample of a package

The exit code is 1 if a mutant survives.
"""

import argparse
import fcntl
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from random import Random

from benchmarks.mutation.coverage_map import CoverageMap, is_product
from benchmarks.mutation.fork_server import ForkServer, Result
from benchmarks.mutation.mutants import Mutant, mutants_of
from benchmarks.mutation.probes import Location, location_of
from benchmarks.mutation.sandbox import STATE, Sandbox, git, working_tree
from benchmarks.mutation.trials import Trials, choose_tests, file_of

RELATED_TESTS = {
    "gossip/swim/": ("tests/unit",),
    "gossip/serf/": ("tests/unit",),
    "gossip/run/": ("tests/unit/run", "tests/integration/run"),
    "gossip/": ("tests/unit", "tests/integration"),
    "lb/policy/": ("tests/unit/lb",),
    "lb/": ("tests/unit/lb", "tests/integration/lb"),
}
"""The default for --tests. The first prefix that matches a module counts."""
LOG_TESTS = "tests/project/test_log_messages.py"
"""Compares the log calls in the source with the manual, without executing them."""
MAX_REIMPORTED_FILES = 2

_HUNK = re.compile(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", re.MULTILINE)


class UsageError(Exception):
    """The command cannot run as given."""


@dataclass(frozen=True)
class _Plan:
    """The tests for the mutants of one statement."""

    tests: list[Result]
    covering_count: int
    unmapped_files: list[str]


def main(arguments: Sequence[str]) -> int:
    """Return 0 if all mutants are killed, 1 if one survives, and 2 for invalid arguments."""
    options = _parse(arguments)
    STATE.mkdir(parents=True, exist_ok=True)
    try:
        with (STATE / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # all runs in this working tree share the copies
            files = working_tree()
            mutants = _select_mutants(files, options)
            test_files = _select_test_files(files, options.tests or _related_tests(mutants))
            killed = _run(files, mutants, test_files, options.budget, options.jobs)
    except (UsageError, FileNotFoundError) as error:
        print(f"mutants: {error}", file=sys.stderr)
        return 2
    except subprocess.CalledProcessError as error:
        print(f"mutants: git: {error.stderr.strip()}", file=sys.stderr)
        return 2
    print(f"{killed} of {len(mutants)} mutants killed")
    return int(killed < len(mutants))


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="mutants", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("paths", nargs="*", metavar="PATH", help="packages or modules to mutate")
    add("--since", metavar="COMMIT", help="only the lines changed since this commit [HEAD, without a PATH]")
    add("--count", type=int, help="size of the random sample from each PATH [all mutants]")
    add("--seed", type=int, default=1, help="seed of the sample [1]")
    add("--tests", nargs="+", metavar="PATH", help="test files or directories [those of the package]")
    add("--budget", type=float, default=60, metavar="SECONDS", help="test time for each mutant [60]")
    add("--jobs", type=int, default=len(os.sched_getaffinity(0)), help="mutants at a time [one per core]")
    add("--survivors", type=Path, metavar="FILE", help="only the survivors in this output of an earlier run")
    options = parser.parse_args(arguments)
    for name in ("count", "budget", "jobs"):
        value = getattr(options, name)
        if value is not None and not value > 0:
            parser.exit(2, f"mutants: --{name} must be greater than 0, not {value}\n")
    if not (options.paths or options.since or options.survivors):
        options.since = "HEAD"
    return options


def _select_mutants(files: Mapping[str, bytes], options: argparse.Namespace) -> list[Mutant]:
    selected = []
    for path in options.paths or ["."]:
        modules = [file for file in filter(is_product, files) if Path(file).is_relative_to(path)]
        if not modules:
            raise UsageError(f"{path} contains no module of gossip or lb; give a path such as lb/policy")
        mutants = [mutant for module in modules for mutant in mutants_of(module, files[module].decode())]
        if options.since:
            mutants = _changed_since(options.since, mutants)
        if options.survivors:
            survivors = set(re.findall(r"^SURVIVED (\S+):\d+ (.*)  \[", options.survivors.read_text(), re.M))
            mutants = [mutant for mutant in mutants if (mutant.module, mutant.change) in survivors]
        if options.count and options.count < len(mutants):
            mutants = Random(options.seed).sample(mutants, options.count)
        selected += sorted(mutants, key=lambda mutant: (mutant.module, mutant.lines[0]))
    return selected


def _changed_since(commit: str, mutants: Iterable[Mutant]) -> list[Mutant]:
    untracked = git("ls-files", "--others", "--exclude-standard").splitlines()
    changed = set()
    for module in filter(is_product, git("diff", "--name-only", commit, "--").splitlines()):
        for start, count in _HUNK.findall(git("diff", "--no-color", "--unified=0", commit, "--", module)):
            changed.update((module, int(start) + offset) for offset in range(int(count or 1)))
    return [
        mutant
        for mutant in mutants
        if mutant.module in untracked or any((mutant.module, line) in changed for line in mutant.lines)
    ]


def _related_tests(mutants: Iterable[Mutant]) -> set[str]:
    prefixes = {next(filter(mutant.module.startswith, RELATED_TESTS)) for mutant in mutants}
    return {path for prefix in prefixes for path in RELATED_TESTS[prefix]}


def _select_test_files(files: Iterable[str], paths: Iterable[str]) -> list[str]:
    test_files = [file for file in files if Path(file).match("test_*.py")]
    selected = set()
    for path in paths:
        found = [file for file in test_files if Path(file).is_relative_to(path)]
        if not found:
            raise UsageError(f"{path} contains no test file; give a path such as tests/unit")
        selected.update(found)
    return sorted(selected)


def _run(
    files: Mapping[str, bytes], mutants: list[Mutant], test_files: list[str], budget: float, jobs: int
) -> int:
    """Print the result for each mutant, and return how many were killed."""
    if not mutants:
        return 0
    coverage = CoverageMap(files, test_files)
    plans = {location: _plan(location, coverage, budget) for location in set(map(_location, mutants))}
    needed_files = sorted({file_of(test) for plan in plans.values() for test in plan.tests})
    # One job takes all mutants of a function, because the same few tests usually kill them.
    functions = [list(group) for _, group in groupby(mutants, lambda m: (m.module, m.function))]
    remaining = iter(functions)

    def run_job(number: int) -> int:
        sandbox = Sandbox(f"mutated-{number}", files)
        # Without any file, pytest would collect the whole suite.
        with closing(ForkServer(sandbox, needed_files or test_files[:1])) as server:
            trials = Trials(sandbox, server)
            return sum(_try(trials, m, plans[_location(m)]) for function in remaining for m in function)

    with ThreadPoolExecutor(jobs) as pool:
        return sum(pool.map(run_job, range(min(jobs, len(functions)))))


def _location(mutant: Mutant) -> Location:
    return location_of(mutant.module, mutant.function, mutant.statement, mutant.source.split("\n"))


def _plan(location: Location, coverage: CoverageMap, budget: float) -> _Plan:
    covering = list(coverage.tests_of(location))
    tests = choose_tests(location[0], covering, budget)
    return _Plan(tests, len(covering), _unmapped_files(location, coverage, budget))


def _try(trials: Trials, mutant: Mutant, plan: _Plan) -> bool:
    """Print the result for `mutant`, and return whether it was killed."""
    name = f"{mutant.module}:{mutant.lines[0]} {mutant.change}"
    killer = trials.find_killer(mutant, plan.tests)
    if killer is None:
        killer = trials.find_killer_in_new_process(mutant, plan.unmapped_files)
    if killer:
        line = f"killed   {name}  [{killer.outcome.value}: {killer.test}]"
    else:
        line = f"SURVIVED {name}  [{len(plan.tests)} of {plan.covering_count} tests]"
    print(f"{line}\n", end="", flush=True)  # one write, so that the jobs' lines do not mix
    return killer is not None


def _unmapped_files(location: Location, coverage: CoverageMap, budget: float) -> list[str]:
    """Return the test files that may depend on a statement although their tests do not execute it."""
    module, _, line = location
    if line.startswith("log."):
        return [LOG_TESTS]
    if coverage.runs_on_import(location):
        tests_of_module = choose_tests(module, coverage.tests_of((module,)), budget)
        return list(dict.fromkeys(map(file_of, tests_of_module)))[:MAX_REIMPORTED_FILES]
    return []


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
