"""The detectors that can catch an injected bug: groups of tests, and the simulator's swarm."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from benchmarks.mutation.tree import Tree

TEST_LIMIT = 180.0
"""Time limit in seconds for a group of tests, about ten times the normal duration. A hang is a kill."""
SWARM_LIMIT = 900.0
"""Time limit in seconds for the swarm. Seeds that do not converge run until their timeout, which is slow."""

PYTEST = "import sys; import pytest; sys.exit(pytest.main(sys.argv[1:]))"
OPTIONS = (
    *("-q", "--tb=no", "--no-header", "-rfE", "-p", "no:cacheprovider", "--hypothesis-seed=0"),
    "--assert=plain",  # assertion details are not needed, and pytest's plugins are already imported
)
_FAILED = re.compile(r"^(?:FAILED|ERROR) (tests/[^\s\[]+)", re.MULTILINE)

SWARM = """
import sys
from gossip.sim.swarm import swarm
from gossip.sim.run import ScenarioRun
for seed in range(int(sys.argv[1]) + 1):
    failure = ScenarioRun(swarm(seed)).run().failure
    if failure is not None:
        print(f"seed {seed}: {failure.rule}")
        sys.exit(1)
"""


SITES = """
import sys
from gossip.sim.run import ScenarioRun
from lb.sim.fleet import BalancerFleet
from lb.sim.generator import generate
from tests.unit.lb.sim.test_invariants import FOUND
for seed in (*FOUND, *range(int(sys.argv[1]) + 1)):
    trial = ScenarioRun(generate(seed, 64))
    trial.cluster.observers.append(BalancerFleet(trial.cluster))
    failure = trial.run().failure
    if failure is not None:
        print(f"seed {seed}: {failure.rule}")
        sys.exit(1)
"""
"""Simulates clusters with load balancers, starting with the seeds that have found bugs before."""


class Detector(Protocol):
    """A check that can be run against the mutated copy of the code."""

    name: str

    def run(self, tree: Tree, module: str, *, only_first: bool) -> tuple[str, ...]:
        """Return the failures, or () if the check passed. With `only_first`, stop at the first failure."""


@dataclass(frozen=True)
class Tests:
    """Test directories that run together in one pytest process."""

    name: str
    folders: tuple[str, ...]

    def run(self, tree: Tree, module: str, *, only_first: bool) -> tuple[str, ...]:
        """Return the failing tests. With `only_first`, try the module's own tests first, as the likeliest."""
        if only_first:
            own = f"{self.folders[0]}/test_{Path(module).name}"
            if tree.has(own) and (failed := _run(tree, ("-x", own))):
                return failed
        return _run(tree, (*(("-x",) if only_first else ()), *self.folders))


@dataclass(frozen=True)
class Swarm:
    """Runs the simulator with the seeds from 0 to `last`, and stops at the first invariant violation."""

    name: str
    last: int
    program: str = SWARM

    def run(self, tree: Tree, module: str, *, only_first: bool) -> tuple[str, ...]:
        """Return the first failing seed and its violated invariant, or () if all seeds pass."""
        ended = tree.run(self.program, (str(self.last),), SWARM_LIMIT)
        if ended.code is None:
            return (f"no end within {SWARM_LIMIT:g} s",)
        return (last_line(ended.output),) if ended.code else ()


def _run(tree: Tree, arguments: tuple[str, ...]) -> tuple[str, ...]:
    ended = tree.run(PYTEST, (*OPTIONS, *arguments), TEST_LIMIT)
    if ended.code is None:
        return (f"no end within {TEST_LIMIT:g} s",)
    return (failed_tests(ended.output) or (f"pytest's exit code {ended.code}",)) if ended.code else ()


def failed_tests(output: str) -> tuple[str, ...]:
    """Return the failed tests and test modules in pytest's summary, without duplicates."""
    return tuple(dict.fromkeys(match[1] for match in _FAILED.finditer(output)))


def is_named(caught_by: str) -> bool:
    """Return whether `caught_by` names a failing test or seed, as opposed to a hang or crash."""
    return caught_by.startswith(("tests/", "seed "))


def last_line(output: str) -> str:
    """Return the last line of `output` that is not blank."""
    return next((line for line in reversed(output.splitlines()) if line.strip()), "no output")
