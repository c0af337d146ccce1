"""Run all experiments and print the tables.

python -m benchmarks.papers.swim --keep DIRECTORY       # resumes after an interruption
python -m benchmarks.papers.swim --seeds 10             # quick check: one minute
"""

import sys
from collections.abc import Sequence

from benchmarks.papers.command import flags, measure, parse_options, write_plots
from benchmarks.papers.swim import crash, load, loss


def main(arguments: Sequence[str]) -> int:
    """Print the tables and return 0. Invalid flags exit with code 2."""
    parser = flags("swim", "reproduce figures 2 to 4 of the SWIM paper")
    parser.add_argument("--seeds", type=int, default=crash.SEEDS, help=f"runs of each kind [{crash.SEEDS}]")
    options = parse_options(parser, arguments)
    if options.seeds < 1:
        parser.error(f"--seeds must be at least 1, not {options.seeds}")
    crashes = crash.group_results(
        measure("crash", crash.perform, crash.runs(options.seeds), crash.Measurement, options)
    )
    losses = loss.by_rule(measure("loss", loss.perform, loss.runs(options.seeds), loss.Measurement, options))
    loads = load.by_size(measure("load", load.perform, load.runs(options.seeds), load.Measurement, options))
    print("Figure 2: messages per member and period\n\n" + load.table(loads))
    print("Figure 3a: periods from the crash\n\n" + crash.detection_table(crashes))
    print("Figures 3b and 3c: periods, medians\n\n" + crash.spread_table(crashes))
    print("Figure 4\n\n" + loss.table(losses))
    write_plots(options, [load.panel(loads), *crash.panels(crashes), loss.panel(losses)])
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
