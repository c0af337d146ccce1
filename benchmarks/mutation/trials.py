"""Runs tests against mutants, starting with the tests that are cheap and likely to fail."""

import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import accumulate
from pathlib import PurePath

from benchmarks.mutation.fork_server import MAKE_TEST, ForkServer, Limited, Outcome, Request, Result
from benchmarks.mutation.mutants import Mutant
from benchmarks.mutation.sandbox import Sandbox

NEARNESS_FACTOR = 8
"""How much likelier a test is to fail if it is named after the mutant's module, or after its package."""
SLOWDOWN_LIMIT = 5
"""A test is stopped when it takes this many times its recorded time, plus the margin below."""
MARGIN, CPU_MARGIN = 20.0, 0.5


def file_of(result: Result) -> str:
    """Return the path of the test's file."""
    return result.test.partition("::")[0]


def choose_tests(module: str, covering: Iterable[Result], budget: float) -> list[Result]:
    """Return the most promising tests for a mutant of `module`, until they take `budget` seconds."""
    path = PurePath(module)
    own_file, own_directory = f"/test_{path.stem}", f"/{path.parent.name}/"
    cases: Counter[str] = Counter()

    def rank(result: Result) -> float:
        function = result.test.partition("[")[0]
        cases[function] += 1  # each further case of one test is less likely to be the first that fails
        nearness = (own_file in function) + (own_directory in function)
        return _cost(result) * cases[function] ** 0.5 / NEARNESS_FACTOR**nearness

    ranked = sorted(covering, key=rank)
    starts = accumulate(map(_cost, ranked), initial=0.0)
    return [result for result, start in zip(ranked, starts, strict=False) if start < budget]


class Trials:
    """Tests one mutant after the other, and remembers which tests have killed mutants of each function."""

    def __init__(self, sandbox: Sandbox, server: ForkServer) -> None:
        self._sandbox = sandbox
        self._server = server
        self._usable = set(server.tests)
        self._known_to_pass: set[str] = set()
        self._kills: dict[str, Counter[str]] = defaultdict(Counter)

    def find_killer(self, mutant: Mutant, tests: Sequence[Result]) -> Result | None:
        """Return the first failure that `mutant` causes, or None if it survives `tests`."""
        kills = self._kills[mutant.function]
        remaining = [_limited(result) for result in tests if result.test in self._usable]
        remaining.sort(key=lambda limited: -kills[limited.test])
        while remaining:
            *passed, last = self._run(mutant, remaining)
            if last.outcome is Outcome.PASSED:
                break
            failed, *remaining = remaining[len(passed) :]
            if self._is_caused_by(mutant, failed, last.outcome):
                kills[last.test] += 1
                return last
            print(f"ignoring a test that is broken or unstable: {last.test}", file=sys.stderr)
            self._usable.remove(last.test)
        return None

    def find_killer_in_new_process(self, mutant: Mutant, files: Sequence[str]) -> Result | None:
        """Run whole test files in a process that has never imported the original module."""
        if not files:
            return None
        with self._sandbox.changed(mutant.module, mutant.mutated_source()):
            failure = self._sandbox.first_failure(*MAKE_TEST, *files)
        if failure is None:
            return None
        if not self._known_to_pass.issuperset(files) and self._sandbox.first_failure(*MAKE_TEST, *files):
            return None
        self._known_to_pass.update(files)
        return Result(failure, Outcome.FAILED)

    def _is_caused_by(self, mutant: Mutant, failed: Limited, outcome: Outcome) -> bool:
        """Return whether the test passes without the mutant. A failure on real time must also recur."""
        is_deterministic = _is_unit_test(failed.test) and outcome is not Outcome.TIMED_OUT
        if is_deterministic and failed.test in self._known_to_pass:
            return True
        if self._server.run(Request([failed]))[0].outcome is not Outcome.PASSED:
            return False
        self._known_to_pass.add(failed.test)
        return is_deterministic or self._run(mutant, [failed])[0].outcome is not Outcome.PASSED

    def _run(self, mutant: Mutant, tests: Sequence[Limited]) -> list[Result]:
        with self._sandbox.changed(mutant.module, mutant.mutated_source()):
            return self._server.run(Request(tests, mutant.module, mutant.function))


def _is_unit_test(test: str) -> bool:
    return test.startswith("tests/unit/")


def _cost(result: Result) -> float:
    """Return the test's duration. A unit test never waits, and its CPU time depends less on other load."""
    return result.cpu_seconds if _is_unit_test(result.test) else result.seconds


def _limited(result: Result) -> Limited:
    seconds = MARGIN + SLOWDOWN_LIMIT * result.seconds
    return Limited(result.test, seconds, CPU_MARGIN + SLOWDOWN_LIMIT * result.cpu_seconds)
