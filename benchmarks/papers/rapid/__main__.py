"""Run all experiments and print the tables.

python -m benchmarks.papers.rapid --keep DIRECTORY       # resumes after an interruption
python -m benchmarks.papers.rapid --small --seeds 2      # quick check with 51 members: one minute
"""

import sys
from collections.abc import Sequence
from functools import partial

from benchmarks.papers.command import flags, measure, parse_options, write_plots
from benchmarks.papers.rapid import tables
from benchmarks.papers.rapid.experiment import Measurement, Run, perform

SEEDS = 3
SMALL_SEEDS = 6
LARGE, SERVICE = 1000, 51
BOOT_SIZES = (200, 500)


def plan(seeds: int, small_seeds: int, *, small: bool) -> list[Run]:
    """Return all runs, with the most important ones first."""
    runs = [
        Run(fault=fault, nodes=SERVICE, seed=seed)
        for seed in range(small_seeds)
        for fault in ("crash", "ingress", "loss", "loss-in", "loss-out")
    ]
    if small:
        return runs
    runs += [Run(fault="bootstrap", nodes=nodes, seed=seed) for nodes in BOOT_SIZES for seed in range(seeds)]
    large = partial(Run, nodes=LARGE)
    runs += [large(fault=fault, seed=0) for fault in ("crash", "ingress", "loss", "bootstrap")]
    runs += [large(fault="crash", seed=seed) for seed in range(1, seeds)]
    runs.append(large(fault="loss-out", seed=0))
    runs += [large(fault="ingress", seed=seed) for seed in range(1, seeds)]
    runs += [large(fault="ingress", seed=0, reconnect=True), large(fault="loss-in", seed=0)]
    runs += [large(fault="loss", seed=seed) for seed in range(1, seeds)]
    return runs


def main(arguments: Sequence[str]) -> int:
    """Print the tables and return 0. Invalid flags exit with code 2."""
    parser = flags("rapid", "reproduce the Rapid paper's experiments with memberlist's rules")
    parser.add_argument("--seeds", type=int, default=SEEDS, help=f"runs of each kind [{SEEDS}]")
    parser.add_argument(
        "--small-seeds", type=int, default=SMALL_SEEDS, help=f"runs with 51 members [{SMALL_SEEDS}]"
    )
    parser.add_argument("--small", action="store_true", help="only the runs with 51 members")
    options = parse_options(parser, arguments)
    runs = plan(options.seeds, options.small_seeds, small=options.small)
    results = tables.group_results(measure("rapid", perform, runs, Measurement, options))
    print("What healthy members see\n\n" + tables.views_table(results))
    print("What the balancer does\n\n" + tables.balancer_table(results))
    print("Figure 8\n\n" + tables.crash_table(results))
    print("Figure 5 and Table 1\n\n" + tables.bootstrap_table(results))
    write_plots(options, tables.panels(results))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
