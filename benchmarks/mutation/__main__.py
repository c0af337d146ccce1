"""Inject bugs into a copy of the code and report which tests detect them.

    python -m benchmarks.mutation deliberate                    # the bugs in bugs.py, against tests and swarm
    python -m benchmarks.mutation random --count 200 --seed 1   # random mutants of gossip.swim
    python -m benchmarks.mutation random --package lb/policy    # random mutants of another package
    python -m benchmarks.mutation omissions                     # dropped operands and missing resets
    python -m benchmarks.mutation ablation                      # disable each load balancer rule in turn

`random` needs Cosmic Ray in the environment that runs this command. The tests themselves run in the project's
environment (--python).
"""

import argparse
import os
import shutil
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.mutation.bugs import BUGS, BugGoneError
from benchmarks.mutation.detectors import SITES, Detector, Swarm, Tests, is_named
from benchmarks.mutation.equivalents import why_equivalent
from benchmarks.mutation.journal import Finding, Journal
from benchmarks.mutation.mutants import Mutant, draw
from benchmarks.mutation.omissions import draw_omissions
from benchmarks.mutation.rules import RULES
from benchmarks.mutation.table import deliberate_lines, random_lines
from benchmarks.mutation.tree import ROOT, Tree, commit_of

PROTOCOL_TESTS = Tests("tests of the core", ("tests/unit/swim", "tests/unit/serf"))
SIMULATOR_TESTS = Tests("tests of the simulator", ("tests/unit/sim",))
WHOLE_SWARM = Swarm("swarm, seeds 0 to 49", 49)
PROPERTIES = Tests("tests/unit/properties", ("tests/unit/properties",))
SHORT_SWARM = Swarm("swarm, seeds 0 to 19", 19)
DETECTORS: dict[str, tuple[Detector, ...]] = {
    "gossip/swim": (
        Tests("tests/unit/swim", ("tests/unit/swim",)),
        Tests("tests/unit/serf", ("tests/unit/serf",)),
        Tests("tests/unit/sim", ("tests/unit/sim",)),
        PROPERTIES,
        SHORT_SWARM,
    ),
    "gossip/serf": (
        Tests("tests/unit/serf", ("tests/unit/serf",)),
        Tests("tests/unit/sim", ("tests/unit/sim",)),
        PROPERTIES,
        SHORT_SWARM,
    ),
    "lb/policy": (Tests("tests/unit/lb/policy", ("tests/unit/lb/policy",)),),
}
"""For each package, the detectors that are run against a random mutant, in order, until one kills it."""


def deliberate(tree: Tree, journal: Journal) -> int:
    """Run every detector against every deliberate bug. Return 1 if any bug goes undetected."""
    findings = []
    for bug in BUGS:
        finding = journal.get(tree.commit, bug.name)
        if finding is None:
            text = bug.put_into(tree.read(bug.module))
            began = time.monotonic()
            caught = {
                detector.name: run_detector(detector, tree, bug.module, text, only_first=False)
                for detector in (PROTOCOL_TESTS, SIMULATOR_TESTS, WHOLE_SWARM)
            }
            finding = Finding(tree.commit, bug.name, bug.right, bug.wrong, caught, _since(began))
            journal.add(finding)
            _print_progress(finding, len(findings) + 1, len(BUGS))
        findings.append(finding)
    names = (PROTOCOL_TESTS.name, SIMULATOR_TESTS.name)
    print("\n".join(deliberate_lines(findings, names, WHOLE_SWARM.name)))
    return 0 if all(finding.killer for finding in findings) else 1


def ablation(tree: Tree, sites: int, chosen: str) -> int:
    """Disable each rule whose module or name contains `chosen`. Return 1 if that ever breaks nothing."""
    swarm = Swarm("simulated sites", sites - 1, SITES)
    rules = [
        (rule, rule.put_into(tree.read(rule.module)))
        for rule in RULES
        if chosen in f"{rule.module} {rule.name}"
    ]
    print("| rule | what fails without it |\n|---|---|")
    is_needless = False
    for rule, text in rules:
        detector = Tests(rule.name, tuple(rule.tests.split())) if rule.tests else swarm
        caught = run_detector(detector, tree, rule.module, text, only_first=True)
        print(f"| {rule.name} | {caught[0] if caught else '**nothing**'} |", flush=True)
        is_needless |= not caught
    return int(is_needless)


def random(tree: Tree, journal: Journal, package: str, mutants: Sequence[Mutant]) -> int:
    """Run the detectors of `package` against each mutant, stopping at the first that kills it."""
    findings = []
    detectors = DETECTORS[package]
    for mutant in mutants:
        name = str(mutant.candidate)
        finding = journal.get(tree.commit, name)
        if finding is None:
            caught: dict[str, tuple[str, ...]] = {}
            began = time.monotonic()
            module = mutant.candidate.module
            # An equivalent mutant cannot be killed, so skip the slower detectors.
            is_equivalent = why_equivalent(mutant.before, mutant.after) is not None
            for detector in detectors[:2] if is_equivalent else detectors:
                caught[detector.name] = run_detector(detector, tree, module, mutant.text, only_first=True)
                if caught[detector.name]:
                    break
            finding = Finding(tree.commit, name, mutant.before, mutant.after, caught, _since(began))
            journal.add(finding)
            _print_progress(finding, len(findings) + 1, len(mutants))
        findings.append(finding)
    print("\n".join(random_lines(findings)))
    return 0


def run_detector(
    detector: Detector, tree: Tree, module: str, text: str, *, only_first: bool
) -> tuple[str, ...]:
    """Run `detector` with the source of `module` replaced by `text`, and return its failures.

    Raises:
        SystemExit: the detector hangs or crashes, and also fails on the unmodified code.
    """
    with tree.changed(module, text):
        caught = detector.run(tree, module, only_first=only_first)
    # A hang or crash can be caused by the bug or by the machine, so check without the bug.
    if caught and not is_named(caught[0]) and (without := detector.run(tree, module, only_first=True)):
        raise SystemExit(f"{detector.name} also fails on the unmodified code: {without[0]}")
    return caught


def check_tree(tree: Tree, package: str) -> None:
    """Check that all detectors pass on the unmodified code, and that they really test the copy.

    Raises:
        SystemExit: either check fails. The message gives the reason.
    """
    module = tree.modules(package)[-1]
    for detector in DETECTORS[package]:
        began = time.monotonic()
        caught = detector.run(tree, module, only_first=True)
        if caught:
            raise SystemExit(f"{detector.name} also fails on the unmodified code: {caught[0]}")
        print(f"{detector.name} passes on the unmodified code ({_since(began):.1f} s)", file=sys.stderr)
        with tree.changed(module, "raise ImportError\n"):
            if not detector.run(tree, module, only_first=True):
                raise SystemExit(
                    f"{detector.name} does not test the copy: it passes even if {module} is broken"
                )


def main(arguments: Sequence[str]) -> int:
    """Return 0 on success, or 1 if a bug went undetected or a rule is unneeded. Exit with 2 on misuse."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.mutation", description=__doc__.splitlines()[0]
    )
    parser.add_argument("what", choices=("deliberate", "random", "omissions", "ablation"))
    parser.add_argument("--sites", type=int, default=1000, help="maximum simulated runs per rule [1000]")
    parser.add_argument("--rule", default="", help="only rules whose module or name contains this text")
    parser.add_argument(
        "--package", choices=DETECTORS, default="gossip/swim", help="package to mutate [gossip/swim]"
    )
    parser.add_argument("--count", type=int, default=200, help="number of random mutants [200]")
    parser.add_argument("--seed", type=int, default=1, help="seed that selects the mutants [1]")
    parser.add_argument("--commit", default="HEAD", help="commit to inject bugs into [HEAD]")
    parser.add_argument("--python", default=str(ROOT / ".venv/bin/python"), help="interpreter for the tests")
    parser.add_argument("--journal", type=Path, help="save results here, and skip those already saved")
    parser.add_argument("--unchecked", action="store_true", help="skip the initial run on unmodified code")
    options = parser.parse_args(arguments)
    if options.count < 1:
        parser.error(f"--count must be at least 1, not {options.count}")
    # The copy of the code has no peers, and a skipped test would make a rule look unneeded.
    os.environ["PATH"] += f":{ROOT}/.peers/usr/sbin:{ROOT}/.peers/usr/bin"
    if options.what == "ablation" and not shutil.which("haproxy"):
        parser.error("haproxy is missing: run 'make peers'")
    try:
        with (
            TemporaryDirectory() as folder,
            closing(Tree(commit_of(options.commit), Path(folder), options.python)) as tree,
        ):
            return run_subcommand(tree, options)
    except ImportError as error:
        parser.error(f"{error}: `random` needs Cosmic Ray (pip install cosmic-ray)")
    except BugGoneError as error:
        parser.error(str(error))


def run_subcommand(tree: Tree, options: argparse.Namespace) -> int:
    """Run the selected subcommand and return the exit code.

    Raises:
        BugGoneError: the code that a deliberate bug replaces no longer exists.
        ImportError: Cosmic Ray is not installed.
    """
    if options.what == "ablation":
        return ablation(tree, options.sites, options.rule)
    mutants: Sequence[Mutant] = ()
    if options.what == "random":
        mutants = draw(tree, options.package, options.count, options.seed)
    elif options.what == "omissions":
        mutants = draw_omissions(tree, options.package, options.count, options.seed)
    else:
        for bug in BUGS:  # fail early if a bug no longer applies
            bug.put_into(tree.read(bug.module))
    if not options.unchecked:
        check_tree(tree, options.package)
    print(f"commit {tree.commit}", file=sys.stderr)
    journal = Journal(options.journal)
    return random(tree, journal, options.package, mutants) if mutants else deliberate(tree, journal)


def _since(began: float) -> float:
    return round(time.monotonic() - began, 1)


def _print_progress(finding: Finding, number: int, of: int) -> None:
    by = (
        "; ".join(f"{name}: {by[0]} ({len(by)})" for name, by in finding.caught.items() if by) or "UNDETECTED"
    )
    print(f"{number}/{of} {finding.seconds:.1f}s {finding.name}: {by}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
