"""Disable each rule of the load balancer that rules.toml lists, and report what fails without it.

The exit code is 1 if a rule can be disabled without any failure.
"""

import argparse
import sys
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.mutation.sandbox import PYTEST, Sandbox, working_tree

_SIMULATE_SITES = """
import sys
from gossip.sim.run import ScenarioRun
from lb.sim.fleet import BalancerFleet
from lb.sim.generator import generate
from tests.unit.lb.sim.harness import FOUND
for seed in (*FOUND, *range(int(sys.argv[1]))):
    trial = ScenarioRun(generate(seed, 64))
    trial.cluster.observers.append(BalancerFleet(trial.cluster))
    failure = trial.run().failure
    if failure is not None:
        print(f"FAILED seed {seed}: {failure.rule}")
        sys.exit(1)
"""
"""Simulates clusters with load balancers, starting with the seeds that have found bugs before."""


@dataclass(frozen=True)
class Rule:
    """Replacing `right` with `wrong` disables the rule. `tests` should then fail, or else the simulator."""

    name: str
    module: str
    right: str
    wrong: str
    tests: str = ""

    def disabled_in(self, source: str) -> str:
        """Return the module's `source` without the rule. Exit unless `right` occurs exactly once."""
        if (found := source.count(self.right)) != 1:
            sys.exit(
                f"{self.right!r} occurs {found} times in {self.module}; update {self.name!r} in rules.toml"
            )
        return source.replace(self.right, self.wrong)


RULES = tuple(
    Rule(name, **fields)
    for name, fields in tomllib.loads(Path(__file__).with_name("rules.toml").read_text()).items()
)


def main(arguments: Sequence[str]) -> int:
    """Print a table row for each rule, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.mutation.ablation", description=__doc__)
    parser.add_argument("--sites", type=int, default=1000, help="maximum simulated runs per rule [1000]")
    parser.add_argument("--rule", default="", help="only rules whose module or name contains this text")
    options = parser.parse_args(arguments)
    files = working_tree()
    rules = [rule for rule in RULES if options.rule in f"{rule.module} {rule.name}"]
    sources = {rule: rule.disabled_in(files[rule.module].decode()) for rule in rules}
    sandbox = Sandbox("ablation", files)
    for command in {_command(rule, sites=0) for rule in rules}:
        if failure := sandbox.first_failure(*command):
            sys.exit(f"with all rules enabled, this already fails: {failure}")
    print("| rule | what fails without it |\n|---|---|")
    failures = []
    for rule, source in sources.items():
        with sandbox.changed(rule.module, source):
            failures.append(sandbox.first_failure(*_command(rule, options.sites)))
        print(f"| {rule.name} | {failures[-1] or '**nothing**'} |", flush=True)
    return int(None in failures)


def _command(rule: Rule, sites: int) -> tuple[str, ...]:
    return (
        (*PYTEST, "--require-programs", *rule.tests.split())
        if rule.tests
        else ("-c", _SIMULATE_SITES, str(sites))
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
