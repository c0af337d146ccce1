"""Compares the judge of traffic with plain HAProxy on simulated servers that can be overloaded.

The exit code is 1 if a seed loses more than `MAX_LOSS` percentage points with the judge.
"""

import argparse
import sys
from concurrent.futures import ProcessPoolExecutor
from statistics import mean, median

from lb.sim.traffic.scenario import generate
from lb.sim.traffic.world import MAX_LOSS, gain


def main() -> int:
    """Run each seed with and without the judge, and print the gains."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1000, help="the number of seeds")
    parser.add_argument("--jobs", type=int, help="the number of processes")
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    gains = {}
    with ProcessPoolExecutor(options.jobs) as pool:
        for seed, points in zip(seeds, pool.map(gain, map(generate, seeds)), strict=True):
            gains[seed] = points
            if points < -MAX_LOSS:
                print(f"seed {seed} loses {-points:.2f} points", flush=True)
    worst = min(gains, key=gains.__getitem__)
    print(f"Gain in percentage points of all requests. Worst: {gains[worst]:+.2f} (seed {worst})")
    for title, values in (
        ("seeds", list(gains.values())),
        ("seeds that differ", list(filter(None, gains.values()))),
    ):
        if values:
            print(f"{len(values)} {title}: median {median(values):+.2f}, mean {mean(values):+.2f}")
    return int(gains[worst] < -MAX_LOSS)


if __name__ == "__main__":
    sys.exit(main())
