"""Run a sample of the paper's parameter grid, or the whole grid, and print the tables.

python -m benchmarks.papers.lifeguard --keep DIRECTORY    # resumes after an interruption
python -m benchmarks.papers.lifeguard --full --jobs 16
"""

import sys
from collections.abc import Sequence

from benchmarks.papers.command import flags, measure, parse_options, write_plots
from benchmarks.papers.lifeguard import pictures, tables
from benchmarks.papers.lifeguard.experiment import Measurement, perform
from benchmarks.papers.lifeguard.grid import sampled, whole

TABLES = {
    "Table IV: false positives": tables.false_positive_table,
    "False positives of one run by the number of anomalous members": tables.by_anomalous_table,
    "FP / FP- by the length of anomalies": tables.by_anomaly_table,
    "FP / FP- by the length of pauses": tables.by_pause_table,
    "Table V: latency": tables.latency_table,
    "Table VI: load": tables.load_table,
    "Table VII: alpha and beta": tables.tuning_table,
    "Order of the configurations": tables.order_table,
}


def main(arguments: Sequence[str]) -> int:
    """Print the tables and return 0. Invalid flags exit with code 2."""
    parser = flags("lifeguard", "reproduce tables IV to VII of the Lifeguard paper")
    parser.add_argument("--full", action="store_true", help="run the paper's whole grid (a week on one core)")
    options = parse_options(parser, arguments)
    runs = whole() if options.full else sampled()
    results = measure("lifeguard", perform, runs, Measurement, options)
    if not tables.main_cells(results):
        parser.error("no cell of the interval experiment is complete yet: nothing to compare")
    for title, table in TABLES.items():
        print(f"{title}\n\n{table(results)}")
    write_plots(options, pictures.panels(results))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
