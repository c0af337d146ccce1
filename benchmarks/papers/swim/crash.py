"""Figure 3 of the SWIM paper: how long it takes to probe, suspect and declare a crashed member failed.

In the paper's terms, a member is *infected* once it has learned of the suspicion.
"""

from __future__ import annotations

from random import Random
from statistics import median as middle
from typing import TYPE_CHECKING

import msgspec

from benchmarks.papers.confidence import mean, median
from benchmarks.papers.grouping import grouped
from benchmarks.papers.plot import Panel, Series
from benchmarks.papers.swim.group import PERIOD, SIZES, form_group, on_datagram_sent, rounds
from benchmarks.papers.table import markdown
from gossip.serf.effects import MemberFailed, MemberSuspected
from gossip.sim.observer import Observer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host

SEEDS = 200
QUIET_PERIODS = 4
JUST_BEFORE = 0.01
"""Seconds between the crash and the next probe round. Packets in flight arrive within this time."""
MAX_PERIODS = 60
LARGEST_STEP = 0.5
PAPER_FIRST: Mapping[float, float] = {10: 1.1, 14.5: 3.3, 19: 2.0, 23.5: 1.25, 28: 2.1, 32: 1.4, 37: 1.2}
PAPER_INFECTION: Mapping[float, float] = {
    6: 1.0,
    13: 1.25,
    20: 3.0,
    28: 3.05,
    35: 1.95,
    43: 2.5,
    52: 1.5,
    56: 2.25,
}
PAPER_TIMEOUT: Mapping[float, float] = {8: 9, 19: 9, 20: 12, 53: 12, 54: 15}
ANALYTIC = 1.582
"""The paper's expected number of periods until the first detection, e/(e-1) (section 3.1)."""


class Run(msgspec.Struct, frozen=True):
    """The parameters of one run, in which one member crashes."""

    members: int
    in_step: bool  # all members probe at the same times, and the crash happens just before a round
    seed: int


class Measurement(msgspec.Struct, frozen=True):
    """The result of one run, in protocol periods. A value of -1 means that it was not measured.

    `probed` and `suspected` are the times from the crash to the first probe and the first suspicion.
    """

    probed: float
    suspected: float
    timeout: float = -1.0  # from the first suspicion to the first declaration of failure
    infected: float = -1.0  # from the first suspicion until half of the members suspect the victim
    all_infected: float = -1.0  # from the first suspicion until the last member suspects the victim
    all_declared: float = -1.0  # from the first declaration of failure to the last


class Reports(Observer):
    """Records when each member first suspected the victim, and when it first declared the victim failed."""

    def __init__(self, victim: str) -> None:
        self._victim = victim
        self.suspected: dict[str, float] = {}
        self.declared: dict[str, float] = {}

    def told(self, host: Host, effects: Sequence[Effect], now: float) -> None:
        """Record the suspicions and failures of the victim that `host` reports."""
        for effect in effects:
            if isinstance(effect, MemberSuspected) and effect.member.name == self._victim:
                self.suspected.setdefault(host.name, now)
            elif isinstance(effect, MemberFailed) and effect.member.name == self._victim:
                self.declared.setdefault(host.name, now)


def runs(seeds: int) -> Iterator[Run]:
    """Yield all runs."""
    for in_step in (True, False):
        for size in SIZES:
            yield from (Run(size, in_step, seed) for seed in range(min(seeds, SEEDS)))


def perform(run: Run) -> Measurement:
    """Crash one member, and measure how the other members detect it."""
    cluster, hosts = form_group(run.seed, run.members, in_step=run.in_step)
    rng = Random(f"crash/{run.seed}/{run.members}")
    victim = rng.choice(hosts)
    reports = Reports(victim.name)
    cluster.observers.append(reports)
    at = 1.0 + QUIET_PERIODS * PERIOD + (-JUST_BEFORE if run.in_step else rng.random() * PERIOD)
    cluster.run(at)
    probes: list[float] = []
    on_datagram_sent(cluster, lambda target: probes.append(cluster.now) if target == victim.name else None)
    cluster.crash(victim)
    _run_until(cluster, lambda: bool(reports.suspected))
    first = min(reports.suspected.values())
    began = at + JUST_BEFORE if run.in_step else at
    probed, suspected = (probes[0] - began) / PERIOD, (first - began) / PERIOD
    if run.in_step:
        return Measurement(probed, suspected)
    _run_until(cluster, lambda: len(reports.declared) == run.members - 1)
    declared = reports.declared.values()
    # Members that learned of the failure without ever suspecting the victim do not count as infected.
    infected = [when - first for when in reports.suspected.values()]
    return Measurement(
        probed,
        suspected,
        timeout=(min(declared) - first) / PERIOD,
        infected=middle(infected) / PERIOD,
        all_infected=max(infected) / PERIOD,
        all_declared=(max(declared) - min(declared)) / PERIOD,
    )


def _run_until(cluster: Cluster, is_over: Callable[[], bool]) -> None:
    end = cluster.now + MAX_PERIODS * PERIOD
    while not is_over():
        assert cluster.now < end, "the crash was not noticed"
        cluster.run(cluster.now + LARGEST_STEP)


Groups = dict[tuple[bool, int], list[Measurement]]
"""Results keyed by (`in_step`, number of members)."""


def group_results(results: Iterable[tuple[Run, Measurement]]) -> Groups:
    """Group the results by `in_step` and number of members."""
    return grouped(results, lambda run: (run.in_step, run.members))


def expected_rounds(members: int) -> float:
    """Return the expected rounds until the first detection, if all members probe round-robin in step.

    The paper's e/(e-1) assumes random choice with replacement and a large group. With round-robin, each
    survivor probes the victim in one of n-1 rounds, all equally likely. The probability that none of the n-1
    survivors does so in the first k rounds is (1 - k/(n-1))^(n-1). The sum of this over k is the mean.
    """
    others = members - 1
    return sum(float((1 - k / others) ** others) for k in range(others))


def pooled(groups: Groups, *, in_step: bool, least: int) -> list[Measurement]:
    """Return all results with the given `in_step` from groups of at least `least` members."""
    return [each for (mode, n), found in groups.items() if mode is in_step and n >= least for each in found]


def detection_table(groups: Groups, least: int = 16) -> str:
    """Return figure 3a as a table. Its last row pools all groups of at least `least` members."""
    head = (
        "members",
        "runs",
        "in step: first detection",
        "round robin, expected",
        "staggered: first probe",
        "to the suspicion",
        "paper",
    )
    rows = []
    for size in sorted({n for _, n in groups}):
        named = (str(size), f"{expected_rounds(size):.2f}", _near(PAPER_FIRST, size))
        rows.append(_detection(groups.get((True, size), []), groups.get((False, size), []), *named))
    together = [pooled(groups, in_step=mode, least=least) for mode in (True, False)]
    rows.append(_detection(together[0], together[1], f"all from {least}", "", f"{ANALYTIC:.2f} (analytic)"))
    return markdown(head, rows)


def spread_table(groups: Groups) -> str:
    """Return figures 3b and 3c as a table."""
    head = (
        "members",
        "runs",
        "3b: median member infected",
        "paper",
        "last member infected",
        "3c: suspicion",
        "paper",
        "first to last declaration",
    )
    rows = []
    for (in_step, size), found in sorted(groups.items()):
        if in_step:
            continue
        rows.append(
            (
                size,
                len(found),
                median([each.infected for each in found]).text(),
                _near(PAPER_INFECTION, size),
                median([each.all_infected for each in found]).text(),
                median([each.timeout for each in found]).text(),
                rounds(size),
                median([each.all_declared for each in found]).text(),
            )
        )
    return markdown(head, rows)


def panels(groups: Groups) -> list[Panel]:
    """Return figures 3a, 3b and 3c as plots."""
    step = {n: found for (mode, n), found in sorted(groups.items()) if mode}
    free = {n: found for (mode, n), found in sorted(groups.items()) if not mode}
    first = [
        Series("ours, in step", list(step), [mean([e.suspected for e in found]) for found in step.values()]),
        Series(
            "ours, staggered", list(free), [mean([e.suspected for e in found]) for found in free.values()]
        ),
        Series("ours, first probe", list(free), [mean([e.probed for e in found]) for found in free.values()]),
        _paper(PAPER_FIRST),
    ]
    infection = [
        Series("ours, median", list(free), [median([e.infected for e in found]) for found in free.values()]),
        Series(
            "ours, last", list(free), [median([e.all_infected for e in found]) for found in free.values()]
        ),
        _paper(PAPER_INFECTION),
    ]
    timeout = [
        Series("ours", list(free), [median([e.timeout for e in found]) for found in free.values()]),
        _paper(PAPER_TIMEOUT),
    ]
    plots = {
        "Figure 3a: crash to first detection": first,
        "Figure 3b: infection time": infection,
        "Figure 3c: suspicion time-out": timeout,
    }
    return [Panel(title=title, x="members", y="periods", series=lines) for title, lines in plots.items()]


def _detection(
    step: Sequence[Measurement], free: Sequence[Measurement], size: str, expected: str, paper: str
) -> tuple[str, ...]:
    return (
        size,
        str(len(step) or len(free)),
        mean([each.suspected for each in step]).text() if step else "",
        expected,
        mean([each.probed for each in free]).text() if free else "",
        mean([each.suspected for each in free]).text() if free else "",
        paper,
    )


def _paper(points: Mapping[float, float]) -> Series:
    return Series("paper (read off)", list(points), list(points.values()), is_paper=True)


def _near(points: Mapping[float, float], size: int, within: float = 2.0) -> str:
    """Return the paper's value for approximately `size` members, or "" if the paper has none."""
    closest = min(points, key=lambda each: abs(each - size))
    return f"{points[closest]:g}" if abs(closest - size) <= within else ""
