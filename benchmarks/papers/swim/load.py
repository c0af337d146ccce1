"""Figure 2 of the SWIM paper: the messages sent and received per member and period in an idle group."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from benchmarks.papers.confidence import Estimate, mean, proportion
from benchmarks.papers.grouping import grouped
from benchmarks.papers.plot import Panel, Series
from benchmarks.papers.swim.group import PERIOD, SIZES, form_group
from benchmarks.papers.table import markdown

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

LARGER = (64, 128, 256, 512)
PERIODS = 20
QUIET = 5 * PERIOD
FEW = 5
"""The paper reports that in a group of 28, a member sends fewer messages than this in 99 % of periods."""
SEEDS = 40
SEEDS_LARGER = 5
PAPER_SENT = 2.05


class Run(msgspec.Struct, frozen=True):
    """The parameters of one run of an idle group."""

    members: int
    seed: int


class Measurement(msgspec.Struct, frozen=True):
    """Message counts, taken over all members and periods."""

    sent: float  # mean per member and period
    received: float
    spread: float  # standard deviation of the messages sent per member and period
    few: int  # how many of the `samples` were below `FEW`
    samples: int


def runs(seeds: int) -> Iterator[Run]:
    """Yield all runs. Groups larger than the paper's provide many samples each, so they need fewer seeds."""
    for size in SIZES:
        yield from (Run(size, seed) for seed in range(min(seeds, SEEDS)))
    for size in LARGER:
        yield from (Run(size, seed) for seed in range(min(seeds, SEEDS_LARGER)))


def perform(run: Run) -> Measurement:
    """Count the messages of an idle group for `PERIODS` periods."""
    cluster, hosts = form_group(run.seed, run.members)
    cluster.run(QUIET)
    sent: list[int] = []
    received = [host.packets_received for host in hosts]
    for _ in range(PERIODS):
        before = [host.packets_sent for host in hosts]
        cluster.run(cluster.now + PERIOD)
        sent += [host.packets_sent - then for host, then in zip(hosts, before, strict=True)]
    arrived = sum(host.packets_received for host in hosts) - sum(received)
    centre = sum(sent) / len(sent)
    variance = sum((count - centre) ** 2 for count in sent) / (len(sent) - 1)
    few = sum(count < FEW for count in sent)
    return Measurement(centre, arrived / len(sent), variance**0.5, few, len(sent))


def by_size(results: Iterable[tuple[Run, Measurement]]) -> dict[int, list[Measurement]]:
    """Group the results by number of members."""
    return grouped(results, lambda run: run.members)


def table(results: Mapping[int, Sequence[Measurement]]) -> str:
    """Return figure 2 as a table."""
    rows = []
    for size, found in results.items():
        few = proportion(sum(each.few for each in found), sum(each.samples for each in found))
        spread = mean([each.spread for each in found])
        rows.append(
            (size, len(found), _sent(found).text(), _received(found).text(), spread.text(), few.text(3))
        )
    head = ("members", "runs", "sent", "received", "standard deviation of sent", f"P(sent < {FEW})")
    return markdown(head, rows)


def panel(results: Mapping[int, Sequence[Measurement]]) -> Panel:
    """Return figure 2 as a plot."""
    sizes = list(results)
    ours = Series("ours, sent", sizes, [_sent(found) for found in results.values()])
    paper = Series("paper, sent (about)", [5, 28, 55], [PAPER_SENT] * 3, is_paper=True)
    return Panel(
        title="Figure 2: load",
        x="members",
        y="messages / member / period",
        series=[ours, paper],
        x_scale="log",
    )


def _sent(found: Sequence[Measurement]) -> Estimate:
    return mean([each.sent for each in found])


def _received(found: Sequence[Measurement]) -> Estimate:
    return mean([each.received for each in found])
