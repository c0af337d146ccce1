"""``python -m benchmarks.growth``: measure gossip-lb and HAProxy from 10 to 10,000 servers.

This needs `haproxy` on the PATH, and permission to create network namespaces.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Sequence

from benchmarks.comparison.namespace import isolating_command
from benchmarks.growth.report import Figures, report
from benchmarks.growth.site import MAX_SERVERS
from tests.support.paths import ROOT

TRIAL_TIMEOUT = 600.0
"""Seconds after which a trial is killed. The largest trial takes about a minute on an idle machine."""


def main(arguments: list[str]) -> int:
    """Run all trials, print the medians as Markdown, and return the exit code."""
    options = _parse(arguments)
    isolate = isolating_command()
    if not isolate:
        print("cannot create network namespaces: run as root", file=sys.stderr)
        return 1
    trials = [("servers", size) for size in options.sizes] + [("routes", count) for count in options.routes]
    results: dict[str, dict[int, list[Figures]]] = {"servers": {}, "routes": {}}
    failures = 0
    for run in range(1, options.runs + 1):
        for kind, size in trials:
            figures = _run_trial(isolate, kind, size)
            print(f"run {run}, {size:,} {kind}: {figures or 'failed'}", file=sys.stderr, flush=True)
            if figures is None:
                failures += 1
            else:
                results[kind].setdefault(size, []).append(figures)
    print(report(results["servers"], results["routes"]))
    return 1 if failures else 0


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.growth", description=__doc__)
    numbers = "comma-separated numbers of {}, or '' for none [default: %(default)s]"
    parser.add_argument(
        "--sizes", type=_numbers, default="10,100,1000,5000,10000", help=numbers.format("servers")
    )
    parser.add_argument("--routes", type=_numbers, default="10,1000", help=numbers.format("routes"))
    parser.add_argument("--runs", type=int, default=3, help="trials for each number [default: %(default)s]")
    options = parser.parse_args(arguments)
    if any(size % 10 or not 10 <= size <= MAX_SERVERS for size in options.sizes):
        parser.error(f"--sizes must be multiples of 10, from 10 to {MAX_SERVERS}")
    return options


def _numbers(text: str) -> list[int]:
    return [int(word) for word in text.split(",") if word]


def _run_trial(isolate: Sequence[str], kind: str, size: int) -> Figures | None:
    """Run one trial in its own namespaces. Return None if it fails."""
    command = [*isolate, sys.executable, "-m", "benchmarks.growth.trial", kind, str(size)]
    try:
        done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, timeout=TRIAL_TIMEOUT, check=True)
    except subprocess.SubprocessError:
        return None
    return json.loads(done.stdout)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
