"""``make bench-lb``: measure the load balancer, print the medians, and save all samples in build/.

    python -m benchmarks.balancer                          # every part, three runs
    python -m benchmarks.balancer --only rest --runs 1

benchmarks/README.md describes the parts and their prerequisites.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence

from benchmarks.balancer import deploy, failures, rest, start
from benchmarks.balancer.growth import __main__ as growth
from benchmarks.balancer.report import Report, Sample
from benchmarks.balancer.site import images
from benchmarks.balancer.stacks import GOSSIP, TRAEFIK, TRAEFIK_PROGRAM, TRAEFIK_WITHOUT_CERTIFICATE
from benchmarks.comparison.__main__ import SAMPLE_DIRECTORY, stop_on_signals
from benchmarks.comparison.cluster import TrialFailedError
from benchmarks.comparison.results import Origin
from tests.e2e.containers import engine
from tests.support.waiting import WaitTimeoutError

CONTAINER_PARTS = {
    "start": (start.measure, (GOSSIP, TRAEFIK, TRAEFIK_WITHOUT_CERTIFICATE)),
    "rest": (rest.measure, (GOSSIP, TRAEFIK)),
    "failures": (failures.measure, (GOSSIP, TRAEFIK)),
}
"""The function and the contenders of each part that needs Docker."""
GROWTH = "growth"
"""This part has no peer. It repeats its own trials and prints its own tables."""
PARTS = (*CONTAINER_PARTS, "deploy", GROWTH)
RUNS = 3


def parse_arguments(arguments: Sequence[str]) -> tuple[Sequence[str], int]:
    """Return the selected parts and the number of runs. Exit with code 2 if the benchmark cannot run."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.balancer", description="compare with Traefik")
    parser.add_argument("--runs", type=int, default=RUNS, help=f"runs of each part [{RUNS}]")
    parser.add_argument("--only", action="append", choices=PARTS, help="run only this part; repeatable")
    options = parser.parse_args(arguments)
    parts = [part for part in PARTS if part in (options.only or PARTS)]
    if options.runs < 1:
        parser.error(f"--runs must be at least 1, not {options.runs}")
    if CONTAINER_PARTS.keys() & parts:
        if reason := engine.missing():
            parser.error(reason)
        if not TRAEFIK_PROGRAM.exists():
            parser.error(f"{TRAEFIK_PROGRAM} is missing: 'make bench-lb' installs it")
    return parts, options.runs


def measure(part: str, run: int) -> Iterable[Sample]:
    """Return the samples of one part. Every other run reverses the order of the contenders."""
    if part in CONTAINER_PARTS:
        measure_stacks, stacks = CONTAINER_PARTS[part]
        return measure_stacks(stacks if run % 2 else stacks[::-1])
    return deploy.measure()


def compare(parts: Sequence[str], runs: int) -> bool:
    """Run the parts and print the report, even if interrupted. Return whether all parts finished."""
    origin = Origin.here()
    if CONTAINER_PARTS.keys() & parts:
        print("building the images", file=sys.stderr)
        images()
    file = SAMPLE_DIRECTORY / f"bench-lb-{'-'.join(parts)}.json"
    report, finished = Report(origin, file), True
    try:
        for run in range(1, runs + 1):
            for part in parts:
                began, outcome = time.monotonic(), "done"
                try:
                    for sample in measure(part, run):
                        report.add(run, sample)
                except (
                    TrialFailedError,
                    WaitTimeoutError,
                    engine.EngineError,
                    subprocess.TimeoutExpired,
                ) as error:
                    finished, outcome = False, f"FAILED: {error}"
                took = f"{time.monotonic() - began:.0f} s, load {os.getloadavg()[0]:.1f}"
                print(f"run {run}, {part} ({took}): {outcome}", file=sys.stderr)
    finally:
        print(f"\n{report}\n\nAll samples are in {file}.", flush=True)
    return finished


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark. Return 0 on success, and 1 if a part failed."""
    parts, runs = parse_arguments(arguments)
    stop_on_signals()
    compared = [part for part in parts if part != GROWTH]
    code = 1 if compared and not compare(compared, runs) else 0
    return max(code, growth.main([f"--runs={runs}"])) if GROWTH in parts else code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
