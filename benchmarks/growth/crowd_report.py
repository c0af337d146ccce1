"""Formats the trials among played members as Markdown."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median

from benchmarks.growth.crowd import EVENTS
from benchmarks.growth.report import Figures, median_of, number, times
from benchmarks.papers.table import markdown

Trials = Mapping[tuple[int, str], Sequence[Figures]]
"""All trials for each number of members and name of a program."""

OURS, SERF = "ours", "Serf"
WORST_COLUMNS = {
    "stall_cpu": "longest wait of a ping, CPU ms",
    "stall": "longest wait of a ping, elapsed ms",
    "memory": "resident MiB",
    "wrong": "members with a wrong status",
}
"""The quantities of which the table shows the highest value in any event and run."""
BALANCER_COLUMNS = {
    "seconds": "haproxy.cfg is right, s",
    "cpu": "CPU ms",
    "sent": "requests",
    "failed": "failed",
    "slow": "over 2 s",
}


def crowd_report(agents: Trials, balancers: Trials) -> str:
    """Return the tables. A table or a goal whose trials are missing is left out."""
    costs = (f"{event}, CPU ms" for event in (*EVENTS, "all five"))
    tables = {
        ("members", "program", *costs, *WORST_COLUMNS.values()): list(_agent_rows(agents)),
        ("event", "servers", "program", *BALANCER_COLUMNS.values()): list(_balancer_rows(balancers)),
        ("goal", "measured", "limit"): list(_goals(agents)),
    }
    return "\n".join(markdown(head, rows) for head, rows in tables.items() if rows)


def _agent_rows(agents: Trials) -> Iterator[Sequence[str]]:
    for (size, program), runs in agents.items():
        costs = (median_of(runs, f"{event}_cpu") for event in EVENTS)
        worst = (_worst(runs, quantity) for quantity in WORST_COLUMNS)
        yield (f"{size:,}", program, *(f"{value:,.0f}" for value in (*costs, _total_cpu(runs), *worst)))


def _balancer_rows(balancers: Trials) -> Iterator[Sequence[str]]:
    for event, label in EVENTS.items():
        for (size, program), runs in balancers.items():
            names = (f"{event}_{quantity}" for quantity in BALANCER_COLUMNS)
            cells = (number(median_of(runs, name)) if name in runs[0] else "" for name in names)
            yield (label, f"{size:,}", program, *(cell.removesuffix(".0") for cell in cells))


def _goals(agents: Trials) -> Iterator[Sequence[str]]:
    if ours := agents.get((5000, OURS)):
        yield ("Longest wait of a ping among 5,000, CPU", f"{number(_worst(ours, 'stall_cpu'))} ms", "50 ms")
        if serf := agents.get((5000, SERF)):
            ratio = _total_cpu(ours) / _total_cpu(serf)
            yield ("CPU for all five events among 5,000, against Serf", times(ratio, 2), times(1.5))
    if (small := agents.get((1000, OURS))) and (large := agents.get((10_000, OURS))):
        for event, label in EVENTS.items():
            ratio = median_of(large, f"{event}_cpu") / median_of(small, f"{event}_cpu") / 10
            yield (f"{label}: CPU per member among 10,000, against 1,000", times(ratio), times(2))


def _total_cpu(runs: Sequence[Figures]) -> float:
    return median(sum(figures[f"{event}_cpu"] for event in EVENTS) for figures in runs)


def _worst(runs: Sequence[Figures], quantity: str) -> float:
    return max(figures[f"{event}_{quantity}"] for figures in runs for event in EVENTS)
