"""``make bench-lb``: measure the load balancer, print the medians, and save all samples in build/.

python -m benchmarks.balancer                          # every part, three runs
python -m benchmarks.balancer --only deploy --runs 1
"""

import argparse
import sys
from collections.abc import Sequence

from benchmarks.balancer import deploy
from benchmarks.balancer.report import Report
from benchmarks.comparison.__main__ import SAMPLE_DIRECTORY, stop_on_signals
from benchmarks.comparison.results import Origin

PARTS = {"deploy": deploy.measure}
RUNS = 3


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.balancer")
    parser.add_argument("--runs", type=int, default=RUNS, help=f"runs of each part [{RUNS}]")
    parser.add_argument("--only", choices=PARTS, help="run only this part")
    options = parser.parse_args(arguments)
    stop_on_signals()
    report = Report(Origin.here(), SAMPLE_DIRECTORY / f"bench-lb-{options.only or 'all'}.json")
    for run in range(options.runs):
        for part in [options.only] if options.only else PARTS:
            report.add(run, PARTS[part]())
    print(report)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
