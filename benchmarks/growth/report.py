"""Formats the medians of the growth benchmark, and the figures that have a goal, as Markdown."""

from collections.abc import Mapping, Sequence
from statistics import median

from benchmarks.papers.table import markdown

Figures = Mapping[str, float]
"""The measurements of one trial, by name."""
Trials = Mapping[int, Sequence[Figures]]
"""All trials for each number of servers or routes."""

SERVER_ROWS = {
    "rest_cpu": "`gossip-lb` at rest, CPU ms/s",
    "rest_wakeups": "`gossip-lb` at rest, wake-ups/s",
    "memory": "`gossip-lb` at rest, resident MiB",
    "haproxy_rest_cpu": "HAProxy at rest, CPU ms/s",
    "haproxy_memory": "HAProxy's worker at rest, resident MiB",
    "new_server_cpu": "One new server: `gossip-lb` and its child processes, CPU ms",
    "arrival_stall_cpu": "Longest event-loop stall while all servers arrive, CPU ms",
    "outage_stall_cpu": "Longest event-loop stall with 40% down and the status being read, CPU ms",
    "outage_stall": "Longest event-loop stall with 40% down and the status being read, elapsed ms",
}
ROUTE_ROWS = {"request_cpu": "HAProxy, CPU µs per request at the last route"}


def report(servers: Trials, routes: Trials) -> str:
    """Return the tables. A table or a goal whose trials are missing is left out."""
    tables = (_medians("servers", servers, SERVER_ROWS), _medians("routes", routes, ROUTE_ROWS))
    return "\n".join(filter(None, (*tables, _goals(servers, routes))))


def _medians(title: str, trials: Trials, rows: Mapping[str, str]) -> str:
    if not trials:
        return ""
    sizes = sorted(trials)
    return markdown(
        (title, *(f"{size:,}" for size in sizes)),
        ((label, *(number(median_of(trials[size], name)) for size in sizes)) for name, label in rows.items()),
    )


def _goals(servers: Trials, routes: Trials) -> str:
    rows = []
    if {100, 5000} <= servers.keys():
        ratio = median_of(servers[5000], "new_server_cpu") / median_of(servers[100], "new_server_cpu")
        rows.append(("CPU for one new server among 5,000, against one among 100", times(ratio), times(3)))
    if 10_000 in servers:
        stall = number(median_of(servers[10_000], "outage_stall"))
        rows.append(("Longest event-loop stall with 10,000 servers, 40% down", f"{stall} ms", "100 ms"))
    if {10, 1000} <= routes.keys():
        ratio = median_of(routes[1000], "request_cpu") / median_of(routes[10], "request_cpu")
        rows.append(("HAProxy's CPU per request with 1,000 routes, against 10", times(ratio), times(1.3)))
    return markdown(("goal", "measured", "limit"), rows) if rows else ""


def median_of(trials: Sequence[Figures], name: str) -> float:
    """Return the median of the figure `name`."""
    return median(figures[name] for figures in trials)


def number(value: float) -> str:
    """Format `value`, with a decimal only if it is small."""
    return f"{value:,.0f}" if value >= 20 else f"{value:.1f}"


def times(ratio: float, decimals: int = 1) -> str:
    """Format `ratio` as a factor."""
    return f"{ratio:.{decimals}f}\N{MULTIPLICATION SIGN}"
