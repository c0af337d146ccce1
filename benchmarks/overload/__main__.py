"""Compares the judge of traffic with plain HAProxy on simulated servers that can be overloaded.

The exit code is 1 if a seed loses more than `MAX_LOSS` percentage points with the judge. Such a site runs
again with other requests, because near its capacity any small change can alter the rest of a run.
"""

import argparse
import sys
from concurrent.futures import ProcessPoolExecutor
from statistics import mean, median

from msgspec.structs import replace

from benchmarks.overload.scenario import Scenario, generate
from benchmarks.overload.world import MAX_LOSS, gain

REPEATS = 20


def with_other_requests(seed: int) -> list[Scenario]:
    """Return `REPEATS` copies of the site of `seed`, each with different requests."""
    return [replace(generate(seed), seed=-1 - seed * REPEATS - number) for number in range(REPEATS)]


def main() -> int:
    """Run each seed with and without the judge, and print the gains."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.overload", description=__doc__)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1000, help="the number of seeds")
    parser.add_argument("--jobs", type=int, help="the number of processes")
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    with ProcessPoolExecutor(options.jobs) as pool:
        gains = dict(zip(seeds, pool.map(gain, map(generate, seeds)), strict=True))
        for seed, points in gains.items():
            if points < -MAX_LOSS:
                again = list(pool.map(gain, with_other_requests(seed)))
                print(
                    f"seed {seed} loses {-points:.2f} points. Gain with other requests: "
                    f"mean {mean(again):+.2f}, from {min(again):+.2f} to {max(again):+.2f}",
                    flush=True,
                )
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
