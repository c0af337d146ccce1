"""Summarises the samples of ``sim converge``, as a table or for JSON.

A few runs support only a median and the worst sample. A sample that timed out counts as infinite in both.
"""

from collections.abc import Iterator, Sequence
from math import inf
from statistics import median
from typing import NamedTuple

from gossip.cli.output import columns
from gossip.sim.experiment import Event, Sample, Setup

OURS, SERF_MODEL = "gossip", "Serf model"
MODEL_NOTE = f"{SERF_MODEL}: our simulation of Serf's behaviour, not a measurement of Serf."


class Summary(NamedTuple):
    """All samples of one event at one cluster size. The field names are the JSON keys."""

    members: int
    event: Event
    samples: int
    timed_out: int
    half_median: float
    all_median: float
    all_worst: float
    false_failures: int
    udp_bytes_per_second: int
    swap_median: float | None
    swap_worst: float | None
    swaps: int | None


def summarise(members: int, all_samples: Sequence[Sample]) -> Iterator[Summary]:
    """Yield a summary for each event, from the samples of all runs at one size."""
    for event in Event:
        samples = [each for each in all_samples if each.event is event]
        swap_times = [each.swap for each in samples if each.swap is not None]
        swap_counts = [each.swaps for each in samples if each.swaps is not None]
        yield Summary(
            members,
            event,
            samples=len(samples),
            timed_out=sum(inf in (each.all, each.swap) for each in samples),
            half_median=median(each.half for each in samples),
            all_median=median(each.all for each in samples),
            all_worst=max(each.all for each in samples),
            false_failures=sum(each.false_failures for each in samples),
            udp_bytes_per_second=round(median(each.traffic for each in samples)),
            swap_median=median(swap_times) if swap_times else None,
            swap_worst=max(swap_times, default=None),
            swaps=sum(swap_counts) if swap_counts else None,
        )


def caption(setup: Setup, runs: int) -> str:
    """Return the line that states the conditions."""
    network = f"loss {setup.loss * 100:g}%, latency {setup.latency * 1000:g} ms"
    return f"Simulated: profile {setup.profile}, {network}, seed {setup.seed}, runs per size: {runs}"


def table(summaries: Sequence[Summary], baseline: Sequence[Summary] = ()) -> str:
    """Return a table with a legend. `summaries` must not be empty.

    `baseline` is empty, or has the Serf model's result for each of `summaries`.
    """
    rows = [_cells(each) for each in summaries]
    legend = "half, all: median time until that many members know. UDP: sent per member. Counts are totals."
    if baseline:
        pairs = zip(rows, map(_cells, baseline), strict=True)
        rows = [row for ours, serf in pairs for row in ({"agent": OURS} | ours, {"agent": SERF_MODEL} | serf)]
        legend += f"\n{MODEL_NOTE}"
    return columns([list(rows[0]), *(list(row.values()) for row in rows)]) + f"\n\n{legend}"


def as_json(summary: Summary) -> dict[str, object]:
    """Return the fields that apply to `summary`. JSON has no infinity, so a timeout becomes None."""
    fields = {key: value for key, value in summary._asdict().items() if value is not None}
    for key, value in fields.items():
        if isinstance(value, float):
            fields[key] = None if value == inf else round(value, 6)
    return fields


def time_text(seconds: float | None) -> str:
    """Format a time with its unit."""
    if seconds is None:
        return "-"
    if seconds == inf:
        return "timeout"
    return f"{round(seconds * 1000, 1):.3g} ms" if seconds < 0.999 else f"{seconds:.3g} s"


def _cells(summary: Summary) -> dict[str, str]:
    cells = {
        "members": str(summary.members),
        "event": summary.event,
        "half": time_text(summary.half_median),
        "all": time_text(summary.all_median),
        "worst": time_text(summary.all_worst),
    }
    if summary.swaps is not None:
        cells |= {"swap": time_text(summary.swap_median), "swaps": str(summary.swaps)}
    return cells | {
        "timed out": f"{summary.timed_out} of {summary.samples}",
        "false failures": str(summary.false_failures),
        "UDP B/s": str(summary.udp_bytes_per_second),
    }
