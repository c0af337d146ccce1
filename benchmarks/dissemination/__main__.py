"""Run the simulated dissemination experiment and print its table.

    python -m benchmarks.dissemination --keep DIRECTORY    # takes about 15 minutes on one core

The times only cover broadcasts that reached every member. The datagram counts exclude probes, although some
broadcasts are piggybacked on probes. `benchmarks.dissemination.agents` measures real agents instead.
"""

import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence

from benchmarks.dissemination.experiment import Measurement, Run, perform, runs
from benchmarks.papers.command import flags, measure, parse_options
from benchmarks.papers.confidence import proportion, quantile
from benchmarks.papers.table import markdown

HEAD = (
    "members",
    "loss",
    "rule",
    "broadcasts",
    "missed somebody, %",
    "last hears, median s",
    "99 %",
    "latest",
    "datagrams / member",
)


def main(arguments: Sequence[str]) -> int:
    """Print the table and return 0. Invalid flags exit with code 2."""
    parser = flags("dissemination", "broadcasts that miss a member, with memberlist's rule and with ours")
    options = parse_options(parser, arguments)
    print(table(measure("dissemination", perform, runs(), Measurement, options)))
    return 0


def table(results: Iterable[tuple[Run, Measurement]]) -> str:
    """Return a table with a row per size, loss and rule. Runs that differ only in their seed are pooled."""
    cells: dict[tuple[int, float, str], list[tuple[Run, Measurement]]] = defaultdict(list)
    for run, found in results:
        cells[run.members, run.loss, run.rule].append((run, found))
    return markdown(HEAD, (_row(*key, pairs) for key, pairs in cells.items()))


def _row(
    members: int, loss: float, rule: str, pairs: Sequence[tuple[Run, Measurement]]
) -> tuple[object, ...]:
    broadcasts = sum(run.broadcasts for run, _ in pairs)
    missed = sum(found.missed for _, found in pairs)
    lasts = sorted(last for _, found in pairs for last in found.lasts)
    datagrams = sum(found.datagrams * run.broadcasts for run, found in pairs) / broadcasts
    return (
        members,
        f"{100 * loss:g} %",
        rule,
        broadcasts,
        proportion(missed, broadcasts).scaled(100.0).text(3),
        f"{quantile(lasts, 0.5):.2f}",
        f"{quantile(lasts, 0.99):.2f}",
        f"{lasts[-1]:.2f}",
        f"{datagrams:.1f}",
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
