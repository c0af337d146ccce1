"""Formats our results next to the Rapid paper's, as tables and as plots of the cluster size over time.

All figures are means over the views of the healthy members. The tables use these terms:

- *Removals* and *returns* concern the ten members with the fault. *Wrongly removed* counts other members.
- A *member event* is an event that would run a script of `serf agent -event-handler`.
- A *swap* is a configuration update of the load balancer. `lb.sim.history` defines when a swap counts as
  *undone*.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

import msgspec

from benchmarks.papers.confidence import mean
from benchmarks.papers.plot import Panel, Series
from benchmarks.papers.rapid.experiment import FAULT_AT, SEED_ALONE, VICTIMS, Measurement, Run
from benchmarks.papers.table import markdown

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from benchmarks.papers.rapid.views import Second

NOT_REPORTED = ""


class Kind(msgspec.Struct, frozen=True):
    """One experiment at one cluster size."""

    fault: str
    nodes: int
    reconnect: bool

    @property
    def title(self) -> str:
        """The experiment's label in tables and plots."""
        extra = ", with Serf's reconnecting" if self.reconnect else ""
        return f"{TITLES[self.fault]}, N = {self.nodes}{extra}"


Results = dict[Kind, list[Measurement]]
TITLES = {
    "crash": "10 crash",
    "ingress": "10 hear nothing for 20 s of each 40",
    "loss": "80 % loss in both directions at 10",
    "loss-in": "80 % of what 10 are sent is lost",
    "loss-out": "80 % of what 10 send is lost",
    "bootstrap": "bootstrap",
}
PAPER_VIEWS = {
    "crash": "many intermediate sizes (Fig. 8)",
    "ingress": "≈ 990 to 1000 throughout, never all 10 (Fig. 9)",
    "loss": "992 to 998, never all 10 (Figs. 1, 10)",
}
PAPER_BOOTSTRAP = {1000: ("≈ 46", "901")}
"""The paper's mean seconds (read off figure 5) and number of unique sizes (table 1)."""
PAPER_FIRST, PAPER_AGREED = "≈ 10 before Rapid", "views differ from ≈ 10 to ≈ 75 s (read off)"
PAPER_SENT = ("0.64", "6.40", "8.04")
"""The paper's KB per second: mean, 99th percentile and maximum (table 2)."""


def group_results(found: Iterable[tuple[Run, Measurement]]) -> Results:
    """Group the results by experiment and cluster size."""
    results: Results = defaultdict(list)
    for run, each in found:
        results[Kind(run.fault, run.nodes, run.reconnect)].append(each)
    faults = list(TITLES)
    return dict(
        sorted(
            results.items(), key=lambda item: (item[0].nodes, faults.index(item[0].fault), item[0].reconnect)
        )
    )


def views_table(results: Results) -> str:
    """Return the table of membership changes in the healthy members' views."""
    head = ["experiment", "runs", "removals", "returns", "wrongly removed", "sizes"]
    head += ["seconds in which views differ", "seconds without all 10", "paper, memberlist"]
    rows = []
    for kind, found in _faults(results):
        lows = [each.low for one in found for each in _during(one)]
        highs = [each.high for one in found for each in _during(one)]
        rows.append(
            (
                kind.title,
                len(found),
                _mean(found, lambda one: one.removals),
                _mean(found, lambda one: one.returns),
                _mean(found, lambda one: one.wrong_removals, 2),
                f"{min(lows)} to {max(highs)}",
                _mean(found, lambda one: _share(one, lambda second: second.distinct > 1), 0, " %"),
                _mean(found, _share_without_victims(kind.nodes), 0, " %"),
                PAPER_VIEWS.get(kind.fault, NOT_REPORTED) if kind.nodes == 1000 else NOT_REPORTED,
            )
        )
    return markdown(head, rows)


def balancer_table(results: Results) -> str:
    """Return the table of updates by the load balancer, which runs on a healthy member."""
    head = ("experiment", "member events about its 50 backends", "swaps", "of which later undone", "emptied")
    rows = []
    for kind, found in results.items():
        rows.append(
            (
                kind.title,
                _mean(found, lambda one: one.member_events),
                _mean(found, lambda one: len(one.swaps)),
                _mean(found, lambda one: one.undone),
                sum(one.emptied for one in found),
            )
        )
    return markdown(head, rows)


def crash_table(results: Results) -> str:
    """Return the table of detection times and traffic for the crash experiment."""
    head = ("10 crash", "N = 51", "N = 1000", "paper, memberlist, N = 1000")
    small, large = (results.get(Kind("crash", nodes, reconnect=False), []) for nodes in (51, 1000))
    kinds: list[tuple[str, Callable[[Measurement], float], int, str]] = [
        ("first removal from a view, s", lambda one: one.first, 1, PAPER_FIRST),
        ("last removal: all views agree, s", lambda one: one.last, 1, PAPER_AGREED),
        ("between the two, s", lambda one: one.last - one.first, 1, "≈ 65"),
        ("the balancer's last swap, s", lambda one: one.swaps[-1], 1, NOT_REPORTED),
        ("datagrams sent per member, KB/s, mean", lambda one: one.sent_mean / 1000, 2, PAPER_SENT[0]),
        ("the same, 99th percentile", lambda one: one.sent_p99 / 1000, 2, PAPER_SENT[1]),
        ("the same, most", lambda one: one.sent_max / 1000, 2, PAPER_SENT[2]),
    ]
    rows = [
        (name, _mean(small, figure, decimals), _mean(large, figure, decimals), paper)
        for name, figure, decimals, paper in kinds
    ]
    return markdown(head, rows)


def bootstrap_table(results: Results) -> str:
    """Return the table of bootstrap times, and of the number of distinct sizes reported meanwhile."""
    head = ("N", "runs", "until all report N, s", "paper", "unique sizes", "paper", "swaps", "undone")
    rows = []
    for kind, found in results.items():
        if kind.fault == "bootstrap":
            time, unique = PAPER_BOOTSTRAP.get(kind.nodes, (NOT_REPORTED, NOT_REPORTED))
            rows.append(
                (
                    kind.nodes,
                    len(found),
                    _mean(found, lambda one: one.seconds[-1].at - SEED_ALONE),
                    time,
                    _mean(found, lambda one: one.unique, 0),
                    unique,
                    _mean(found, lambda one: len(one.swaps)),
                    _mean(found, lambda one: one.undone),
                )
            )
    return markdown(head, rows)


def panels(results: Results) -> list[Panel]:
    """Return plots of the members missing from healthy views, and of the sizes during a bootstrap."""
    drawn = []
    for fault in ("crash", "ingress", "loss", "bootstrap"):
        sizes = [kind for kind in results if kind.fault == fault and not kind.reconnect]
        if sizes:
            kind = max(sizes, key=lambda kind: kind.nodes)
            one = results[kind][0]
            drawn.append(_bootstrap(kind, one) if fault == "bootstrap" else _missing(kind, one))
    return drawn


def _missing(kind: Kind, one: Measurement) -> Panel:
    corners = _corners(_during(one))
    xs = [each.at - FAULT_AT for each in corners]
    most = [kind.nodes - each.low for each in corners]
    least = [kind.nodes - each.high for each in corners]
    return Panel(
        title=kind.title,
        x="seconds since the fault began",
        y="members missing from healthy views",
        series=[
            Series("in the view that misses most", xs, most),
            Series("in the view that misses least", xs, least),
            Series("the balancer swaps", one.swaps, [0.0] * len(one.swaps), is_paper=True),
        ],
    )


def _bootstrap(kind: Kind, one: Measurement) -> Panel:
    seconds = _corners([each for each in one.seconds if each.at > SEED_ALONE])
    xs = [each.at - SEED_ALONE for each in seconds]
    return Panel(
        title=kind.title,
        x="seconds since the others start",
        y="sizes reported",
        series=[
            Series("largest", xs, [each.high for each in seconds]),
            Series("smallest", xs, [each.low for each in seconds]),
        ],
    )


def _faults(results: Results) -> Iterable[tuple[Kind, list[Measurement]]]:
    return ((kind, found) for kind, found in results.items() if kind.fault != "bootstrap")


def _during(one: Measurement) -> list[Second]:
    return [each for each in one.seconds if each.at > FAULT_AT]


def _corners(seconds: Sequence[Second]) -> list[Second]:
    """Return only the points needed to draw the line: the first, the last, and those next to a change."""
    return [
        each
        for i, each in enumerate(seconds)
        if {(near.low, near.high) for near in seconds[max(0, i - 1) : i + 2]} != {(each.low, each.high)}
        or i in (0, len(seconds) - 1)
    ]


def _share(one: Measurement, holds: Callable[[Second], bool]) -> float:
    seconds = _during(one)
    return 100.0 * sum(map(holds, seconds)) / len(seconds)


def _share_without_victims(nodes: int) -> Callable[[Measurement], float]:
    return lambda one: _share(one, lambda second: second.high <= nodes - VICTIMS)


def _mean(
    found: Sequence[Measurement], figure: Callable[[Measurement], float], decimals: int = 1, unit: str = ""
) -> str:
    """Format the mean with its interval. Omit the interval for fewer than three runs or equal values."""
    if not found:
        return NOT_REPORTED
    values = [figure(one) for one in found]
    if len(values) < 3 or len(set(values)) == 1:
        return f"{mean(values).value:.{decimals}f}{unit}"
    return mean(values).text(decimals) + unit
